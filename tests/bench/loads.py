"""A load with few bytes: thousands of topics with their groups."""

import statistics
import struct
import time
from argparse import Namespace
from pathlib import Path

from copies import Pair
from groups import wait_for_commit
from processes import (
    DEADLINE,
    checked,
    compile_seconds,
    cpu_seconds,
    memory_mib,
    say,
    wait_until,
)
from profiles import seconds_until
from protocol import Client, small_batch, text

# The partitions of a topic, and the topics of a group.
WIDTH = 3
TOPICS_AT_ONCE = 200
# The calls of `status` in each turn of a copier.
STATUS_CALLS = 7
HELD = {"cleanup.policy": "delete", "compression.type": "producer", "max.message.bytes": "1048588",
        "message.timestamp.after.max.ms": str(2**63 - 1), "message.timestamp.before.max.ms": str(2**63 - 1),
        "message.timestamp.type": "CreateTime", "retention.bytes": "-1", "retention.ms": "-1"}


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def broker_alone(client: Client, topics: list[str]) -> tuple[float, float]:
    """The seconds to create and write these topics, and to remove their held configs."""
    def call(api: int, version: int, items: list[bytes], end: bytes) -> None:
        for at in range(0, len(items), TOPICS_AT_ONCE):
            client.call(api, version, array(items[at:at + TOPICS_AT_ONCE]) + end)

    def is_restored() -> bool:
        return b"604800000" in client.call(32, 1, array([b"\2" + text(topics[-1]) + array([text("retention.ms")])]) + b"\0").data

    begin, batch = time.monotonic(), small_batch()
    configs = array([text(key) + text(value) for key, value in HELD.items()])
    call(19, 2, [text(name) + struct.pack(">ihi", WIDTH, 1, 0) + configs for name in topics], struct.pack(">ib", 60_000, 0))
    records = array([struct.pack(">ii", index, len(batch)) + batch for index in range(WIDTH)])
    for topic in topics:
        wait_until(topic, DEADLINE, lambda name=topic: min(client.high_watermarks(name, range(WIDTH)).values()) == 0, 0.01)
        client.call(0, 3, struct.pack(">hhi", -1, 1, 60_000) + array([text(topic) + records]))
    created = time.monotonic()
    changes = [text(key) + b"\1\xff\xff" for key in HELD if key != "retention.ms"] + [text("retention.ms") + b"\0" + text("604800000")]
    call(44, 0, [b"\2" + text(name) + array(changes) for name in topics], b"\0")
    wait_until("the last configs", DEADLINE, is_restored, 0.02)
    return created - begin, time.monotonic() - created


def commit(client: Client, topics: list[str], offset: int) -> None:
    """Five groups for every two topics."""
    partitions = array([struct.pack(">iq", index, offset) + text("") for index in range(WIDTH)])
    client.call(10, 0, text("g"))
    for group in range(len(topics) * 5 // 2):
        own = array([text(topics[(group * WIDTH + step) % len(topics)]) + partitions for step in range(WIDTH)])
        request = text(f"g{group}") + struct.pack(">ihq", -1, 0, -1) + own
        wait_until("a commit", DEADLINE, lambda body=request: client.call(8, 2, body).data.endswith(b"\0\0"), 0.1)


def create_topics_and_groups(options: Namespace, pair: Pair) -> tuple[list[str], float]:
    """Returns the topics, and the seconds in which the source has created them."""
    client, topics = Client(pair.source.ports[0]), [f"team-{number}" for number in range(options.partitions // WIDTH)]
    created, restored = broker_alone(client, topics)
    say(f"a broker alone creates {len(topics)} topics in {created:.1f} s, and changes their configs in {restored:.1f} s")
    commit(client, topics, 0)
    return topics, created


def cpu(pair: Pair, pid: int) -> dict[str, float]:
    compilers = sum(compile_seconds(broker.pid) for broker in pair.source.brokers + pair.destination.brokers)
    return {"truemirror": cpu_seconds(pid), "source": pair.source.cpu(), "destination": pair.destination.cpu(),
            "their compilers": compilers}


def idle_shares(pair: Pair, pid: int, seconds: int) -> dict[str, float]:
    """Lets the work of a start end, and measures the share of a core that each part takes."""
    time.sleep(seconds)
    before = cpu(pair, pid)
    time.sleep(seconds)
    return {part: (used - before[part]) / seconds for part, used in cpu(pair, pid).items()}


def in_percent(shares: dict[str, float]) -> str:
    return ", ".join(f"{part} {share:.1%}" for part, share in shares.items())


def timed_command(pair: Pair, name: str, command: str) -> tuple[list[str], float]:
    """Returns the lines that a command prints, and its seconds. It must exit with 0."""
    begun = time.monotonic()
    lines = checked([pair.programs[name], command, "--config", pair.directory / f"{pair.mirror}.toml"]).splitlines()
    return lines, time.monotonic() - begun


def idle_groups(options: Namespace, directory: Path) -> None:
    """The copiers take turns in one mirror. Each is measured after a restart, so none of them has the work of the first start."""
    pair = Pair(options, directory)
    topics, _ = create_topics_and_groups(options, pair)
    groups = len(topics) * 5 // 2

    process, log = pair.start(options.only[0], "team-.*")
    seconds_until(process, log, "mirroring", len(topics) * WIDTH)
    for group in range(groups):
        wait_for_commit(pair.destination, topics[group * WIDTH % len(topics)], f"g{group}", -1)
    pair.stop(options.only[0], process)

    say(f"{len(topics)} topics and {groups} groups are copied")
    own_shares: dict[str, list[float]] = {name: [] for name in options.only}
    status_seconds: dict[str, list[float]] = {name: [] for name in options.only}
    for name in options.only * options.runs:
        process, log = pair.start(name, "team-.*", pair.mirror)
        seconds_until(process, log, "mirroring", len(topics) * WIDTH)
        shares = idle_shares(pair, process.pid, options.seconds)
        status = statistics.median(timed_command(pair, name, "status")[1] for _ in range(STATUS_CALLS))
        pair.stop(name, process)
        say(f"{name} is idle, of a core: {in_percent(shares)}; status takes {status:.2f} s")
        own_shares[name].append(shares["truemirror"])
        status_seconds[name].append(status)

    if options.before:
        say(f"truemirror / before: idle CPU time {ratio_to_before(own_shares):.2f}, status {ratio_to_before(status_seconds):.2f}")


def ratio_to_before(samples: dict[str, list[float]]) -> float:
    return statistics.median(samples["truemirror"]) / statistics.median(samples["before"])


def many_topics(options: Namespace, directory: Path) -> None:
    pair, name = Pair(options, directory), options.only[0]
    topics, created = create_topics_and_groups(options, pair)
    process, log = pair.start(name, "team-.*")

    before = cpu(pair, process.pid)
    ours = seconds_until(process, log, "mirroring", len(topics) * WIDTH)
    used = ", ".join(f"{part} {seconds - before[part]:.0f}" for part, seconds in cpu(pair, process.pid).items())
    say(f"first start: {ours:.1f} s, {ours / created:.2f} times the broker alone; CPU s: {used}")
    say(f"idle, of a core: {in_percent(idle_shares(pair, process.pid, options.seconds))}")
    for command in ("status", "check"):
        lines, seconds = timed_command(pair, name, command)
        say(f"{command}: {len(lines)} lines in {seconds:.1f} s")
    commit(Client(pair.source.ports[0]), topics, 1)
    say(checked([pair.programs[name], "switch", "--all", "--yes", "--mirror", pair.mirror, "--server", f"127.0.0.1:{pair.listener_port}"]))
    say(f"peak memory: {memory_mib(process.pid):.0f} MiB")
    pair.expect_equal("team-.*")
