"""A load with few bytes: thousands of topics with their groups."""

import statistics
import struct
import time
from argparse import Namespace
from dataclasses import astuple, dataclass
from pathlib import Path
from subprocess import Popen

from broker_load import LoadMeter
from copies import Pair
from groups import wait_for_commit
from processes import DEADLINE, HERE, checked, cpu_seconds, say, wait_until
from profiles import seconds_until
from protocol import Client, small_batch, text
from trickle import Reader, Trickle

# The partitions of a topic, and the topics of a group.
WIDTH = 3
TOPICS_AT_ONCE = 200
# The calls of `status` in each turn of a copier.
STATUS_CALLS = 7
# The work of a start has ended after this time.
SETTLE_SECONDS = 15
# How many partitions get records, in each measurement of a turn.
BUSY_PARTITIONS = [0, 1, 60]
# A partition that has become busy has its place in the fetches after this time.
WARM_UP_SECONDS = 3
NO_MIRROR = "no mirror"
HELD = {"cleanup.policy": "delete", "compression.type": "producer", "max.message.bytes": "1048588",
        "message.timestamp.after.max.ms": str(2**63 - 1), "message.timestamp.before.max.ms": str(2**63 - 1),
        "message.timestamp.type": "CreateTime", "retention.bytes": "-1", "retention.ms": "-1"}


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def broker_alone(client: Client, topics: list[str], replicas: int = 1) -> tuple[float, float]:
    """The seconds to create and write these topics, and to remove their held configs."""
    def call(api: int, version: int, items: list[bytes], end: bytes) -> None:
        for at in range(0, len(items), TOPICS_AT_ONCE):
            client.call(api, version, array(items[at:at + TOPICS_AT_ONCE]) + end)

    def is_restored() -> bool:
        return b"604800000" in client.call(32, 1, array([b"\2" + text(topics[-1]) + array([text("retention.ms")])]) + b"\0").data

    begin, batch = time.monotonic(), small_batch()
    configs = array([text(key) + text(value) for key, value in HELD.items()])
    brokers = array([struct.pack(">i", broker + 1) for broker in range(replicas)])
    led_by_first = struct.pack(">ih", -1, -1) + array([struct.pack(">i", index) + brokers for index in range(WIDTH)])
    call(19, 2, [text(name) + led_by_first + configs for name in topics], struct.pack(">ib", 60_000, 0))
    records = array([struct.pack(">ii", index, len(batch)) + batch for index in range(WIDTH)])
    for topic in topics:
        wait_until(topic, DEADLINE, lambda name=topic: min(client.high_watermarks(name, range(WIDTH)).values()) == 0, 0.01)
        client.call(0, 3, struct.pack(">hhi", -1, 1, 60_000) + array([text(topic) + records]))
    created = time.monotonic()
    changes = [text(key) + b"\1\xff\xff" for key in HELD if key != "retention.ms"] + [text("retention.ms") + b"\0" + text("604800000")]
    call(44, 0, [b"\2" + text(name) + array(changes) for name in topics], b"\0")
    wait_until("the last configs", DEADLINE, is_restored, 0.02)
    return created - begin, time.monotonic() - created


def commit(client: Client, topics: list[str], offset: int, other_brokers: tuple[Client, ...] = ()) -> None:
    """Five groups for every two topics."""
    partitions = array([struct.pack(">iq", index, offset) + text("") for index in range(WIDTH)])
    client.call(10, 0, text("g"))
    for group in range(len(topics) * 5 // 2):
        own = array([text(topics[(group * WIDTH + step) % len(topics)]) + partitions for step in range(WIDTH)])
        request = text(f"g{group}") + struct.pack(">ihq", -1, 0, -1) + own
        wait_until("a commit", DEADLINE, lambda body=request: any(one.call(8, 2, body).data.endswith(b"\0\0") for one in (client, *other_brokers)), 0.1)


def topic_names(partitions: int) -> list[str]:
    return [f"team-{number}" for number in range(partitions // WIDTH)]


def create_topics_and_groups(pair: Pair, topics: list[str]) -> tuple[float, float]:
    """Returns the seconds in which the source has created the topics, and changed their configs."""
    client = Client(pair.source.ports[0])
    created, restored = broker_alone(client, topics)
    say(f"a broker alone creates {len(topics)} topics in {created:.1f} s, and changes their configs in {restored:.1f} s")
    commit(client, topics, 0)
    return created, restored


def wait_for_groups(pair: Pair, topics: list[str]) -> None:
    for group in range(len(topics) * 5 // 2):
        wait_for_commit(pair.destination, topics[group * WIDTH % len(topics)], f"g{group}", -1)


def timed_command(pair: Pair, name: str, *words: str) -> tuple[list[str], float]:
    """Returns the lines that a command prints, and its seconds. It must exit with 0."""
    begun = time.monotonic()
    lines = checked([pair.programs[name], *words, "--config", pair.directory / f"{pair.mirror}.toml"]).splitlines()
    return lines, time.monotonic() - begun


@dataclass
class Cost:
    """The CPU times are shares of a core."""

    copier: float
    source: float
    destination: float
    added_latency: float


def median_by_field(runs: list[Cost]) -> Cost:
    fields = zip(*map(astuple, runs), strict=True)
    return Cost(*map(statistics.median, fields))


def measure_cost(pair: Pair, name: str, pid: int | None, busy_topics: list[str]) -> Cost:
    def own_seconds() -> float:
        return float(cpu_seconds(pid)) if pid else 0

    trickle = None
    if busy_topics:
        prefix = "peer." if name == "mm2" else ""
        copy = Reader(pair.destination.ports[0], prefix + busy_topics[0]) if pid else None
        trickle = Trickle(pair.source.ports[0], busy_topics, copy)
        time.sleep(WARM_UP_SECONDS)

    meters = LoadMeter(pair.source), LoadMeter(pair.destination)
    own_before = own_seconds()
    time.sleep(pair.options.seconds)
    own_share = (own_seconds() - own_before) / pair.options.seconds
    source, destination = (meter.end() for meter in meters)
    latency = trickle.end() if trickle else 0

    say(f"{name}, {len(busy_topics)} busy, of a core: copier {own_share:.1%}, source {source.share_of_core:.1%}, "
        f"destination {destination.share_of_core:.1%}; added latency {latency * 1000:.1f} ms")
    say(f"  source: {source.by_api()}\n  destination: {destination.by_api()}")
    return Cost(own_share, source.share_of_core, destination.share_of_core, latency)


def take_turn(pair: Pair, name: str, topics: list[str]) -> dict[int, Cost]:
    """Restarts a copier that has copied the topics before. Returns its costs by the number of busy partitions."""
    if name == NO_MIRROR:
        return {busy: measure_cost(pair, name, None, topics[:busy]) for busy in BUSY_PARTITIONS}

    process = start_copier(pair, name, topics)
    time.sleep(SETTLE_SECONDS)
    costs = {busy: measure_cost(pair, name, process.pid, topics[:busy]) for busy in BUSY_PARTITIONS}
    if name != "mm2":
        seconds = statistics.median(timed_command(pair, name, "status")[1] for _ in range(STATUS_CALLS))
        say(f"{name}: status takes {seconds:.2f} s")
    pair.stop(name, process)
    return costs


def start_copier(pair: Pair, name: str, topics: list[str]) -> Popen[bytes]:
    """Returns when the copier has reached the end of the source. All versions of truemirror share one mirror."""
    process: Popen[bytes]
    if name != "mm2":
        process, log = pair.start(name, "team-.*", "teams")
        seconds_until(process, log, "mirroring", len(topics) * WIDTH)
        return process

    # After a restart the copies are complete already, so only the source's requests show that the tasks run.
    meter = LoadMeter(pair.source)
    process, _ = pair.start(name, "team-.*", "peer")
    wait_until("the tasks of mm2", DEADLINE, lambda: meter.end().requests["OffsetFetch"] > 0, 1)
    client = Client(pair.destination.ports[0])
    for topic in topics:
        wait_until(f"the copy of {topic}", DEADLINE, lambda copy=f"peer.{topic}": min(client.high_watermarks(copy, range(WIDTH)).values()) > 0, 0.5)
    return process


def idle_groups(options: Namespace, directory: Path) -> None:
    """The copiers take turns. Each is measured after a restart, so none of them has the work of the first start."""
    pair, topics = Pair(options, directory), topic_names(options.partitions)
    pair.peer.settings |= {"linger.ms": "0"}
    pair.peer.more_lines = (HERE / "mm2-idle.properties").read_text()
    create_topics_and_groups(pair, topics)

    for name in {"truemirror", "mm2"} & set(options.only):
        process = start_copier(pair, name, topics)
        if name != "mm2":
            wait_for_groups(pair, topics)
        pair.stop(name, process)

    turns: dict[str, list[dict[int, Cost]]] = {name: [] for name in [NO_MIRROR, *options.only]}
    for name in list(turns) * options.runs:
        turns[name].append(take_turn(pair, name, topics))

    for busy in BUSY_PARTITIONS:
        say(f"{busy} busy partitions, medians of {options.runs} runs:")
        report({name: median_by_field([costs[busy] for costs in runs]) for name, runs in turns.items()})


def report(medians: dict[str, Cost]) -> None:
    alone = medians.pop(NO_MIRROR)
    say(f"  without a mirror, the source takes {alone.source:.1%} of a core, and the destination {alone.destination:.1%}")
    for name, cost in medians.items():
        say(f"  {name} takes {cost.copier:.1%}, and adds {cost.source - alone.source:.1%} to the source, "
            f"{cost.destination - alone.destination:.1%} to the destination, and {cost.added_latency * 1000:.1f} ms of latency")

    ours = medians.pop("truemirror")
    for name, other in medians.items():
        added = (ours.source - alone.source) / (other.source - alone.source)
        say(f"  truemirror / {name}: CPU time added to the source {added:.2f}, own CPU time {ours.copier / other.copier:.2f}")
