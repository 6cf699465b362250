"""The profile `old`: topics as a cluster has them after years, copied with both methods of truemirror and with MirrorMaker 2."""

import argparse
import dataclasses
import json
import mmap
import shutil
import struct
import subprocess
import time
import urllib.request
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

from clusters import Cluster
from copies import Pair
from processes import DEADLINE, HERE, checked, end, memory_mib, say, wait_until
from protocol import Client, small_batch

# The timestamp of the first record of each log. Retention must not remove it.
FIRST_TIMESTAMP = int(time.time() - 86_400) * 1000

# The bit of a control batch in the attributes.
CONTROL = 0x20


@dataclasses.dataclass(frozen=True)
class Case:
    """A source topic. `start` and `records` are those of each partition. A stride above 1 makes the topic compacted."""

    partitions: int
    records: int
    start: int = 0
    stride: int = 1
    value_bytes: int = 200
    replicas: int = 1
    # truemirror has copied the first record of the topic before the source lost everything below `start`.
    is_gap: bool = False
    # Without the takeover only the forecast is printed, because the first minutes of the copy leave out the cleaner.
    needs_takeover: bool = False

    @property
    def end(self) -> int:
        return self.start + (self.records - 1) * self.stride + 1

    @property
    def configs(self) -> list[tuple[str, str]]:
        return [("cleanup.policy", "compact")] if self.stride > 1 else []


def cases(size: int) -> dict[str, Case]:
    return {
        "far": Case(3, 1000, start=300_000_000_000),
        "many": Case(1000, 10, start=2_000_000_000, replicas=3),
        "changelog": Case(6, 10_000, stride=1000),
        "large": Case(6, size // 6000, stride=1000, value_bytes=920, needs_takeover=True),
        "gap": Case(1, 1000, start=1_000_000_000, is_gap=True),
    }


@dataclasses.dataclass
class Copy:
    """The figures of a copy. The times of a copy that is not complete are projected."""

    is_complete: bool
    seconds: float
    seconds_from_first: float
    disk: int
    peak_disk: int
    peak_mib: float


def measure(options: argparse.Namespace, directory: Path) -> None:
    known = cases(options.size)
    assert set(options.cases) <= set(known), f"--cases takes some of {','.join(known)}"
    assert set(options.only) <= {"takeover", "append", "mm2", "before"}, "--only takes some of takeover,mm2,append"
    for label in options.cases:
        case = known[label]
        case = dataclasses.replace(case, records=case.records * options.scale, start=case.start * options.scale)
        # Each case has clusters of its own, because the cases need different numbers of brokers.
        own = argparse.Namespace(**vars(options))
        own.brokers, own.size = max(options.brokers, case.replicas), case.partitions * case.records * (case.value_bytes + 80)
        (directory / label).mkdir()
        say("")
        pair = Pair(own, directory / label, source_lines="log.cleaner.enable=false")
        compare_copiers(pair, label, case)
        for broker in pair.source.brokers + pair.destination.brokers:
            end(broker, 0)
        pair.memory.close()
        if not options.keep:
            shutil.rmtree(directory / label)


def compare_copiers(pair: Pair, label: str, case: Case) -> None:
    # Each copier of a gap has a topic of its own, because its copy exists before the gap.
    topics = {name: f"{label}-{name}" if case.is_gap else label for name in pair.options.only}
    distinct = sorted(set(topics.values()))
    for topic in distinct:
        pair.source.create_topic(topic, case.partitions, 1, case.configs)
    for name, topic in topics.items():
        if case.is_gap and name != "mm2":
            Client(pair.source.ports[0]).produce(topic, 0, small_batch())
            first = copy(pair, name, topic, Case(1, 1))
            assert first.is_complete, f"{name} did not copy the first record of {topic}"
    age(pair.source, distinct, case)
    original = disk_bytes(pair.source, distinct[0])
    say(f"{label}: {case.partitions:,} partitions with the offsets {case.start:,} to {case.end - 1:,}, "
        f"{case.partitions * case.records:,} records, {original / 1e6:.1f} MB; replication factor {pair.options.brokers}")
    # This also lets the source compile its code before the first copy.
    digests = {topic: pair.source.digest(topic) for topic in distinct}
    say(f"{'':<10}   seconds   from the first offset   disk / source   peak disk MB   peak MiB   control records")
    for name, topic in topics.items():
        if name != "mm2":
            forecast, is_allowed = check(pair, name, topic)
            if not is_allowed or (case.needs_takeover and name != "takeover"):
                say(f"{name:<10}   {'not run' if is_allowed else 'refused by check'}\n{forecast}")
                continue
        result = copy(pair, name, topic, case)
        line = f"{name:<10}{result.seconds:10.1f}{result.seconds_from_first:24.1f}"
        line += f"{result.disk / original:16.2f}" if result.is_complete else f"{'projected':>16}"
        line += f"{result.peak_disk / 1e6:15.1f}{result.peak_mib:11.0f}"
        if name != "mm2" and result.is_complete:
            assert digests[topic] and pair.destination.digest(topic) == digests[topic], f"{name}: the copy differs from the source"
            line += f"{expect_exact(pair, name, topic, case):18,}"
        say(line if name == "mm2" else f"{line}\n{forecast}")
        if name != pair.options.only[-1]:
            pair.destination.delete_topic(topic)


def age(source: Cluster, topics: list[str], case: Case) -> None:
    """Replaces the logs of the topics while the broker is down. A producer would need days for these offsets."""
    data = source.directory / "data-1"
    logs = [data / f"{topic}-{partition}" for topic in topics for partition in range(case.partitions)]
    source.stop()
    for file in [file for log in logs for file in log.iterdir() if file.name != "partition.metadata"]:
        file.unlink()
    checked(["java", HERE / "Aged.java", case.start, case.records, case.stride, case.value_bytes, FIRST_TIMESTAMP, *logs])
    # Without these files the broker builds its indexes from the segments.
    for name in [".kafka_cleanshutdown", "recovery-point-offset-checkpoint", "replication-offset-checkpoint", "cleaner-offset-checkpoint"]:
        (data / name).unlink(missing_ok=True)
    source.start_again()
    wanted = dict.fromkeys(range(case.partitions), case.end)
    wait_until("the old logs", DEADLINE, lambda: all(source.ends(case.partitions, topic).look() == wanted for topic in topics), 0.5)


def command(pair: Pair, name: str, topic: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of truemirror with the configuration of this copier."""
    pair.mirror = mirror_of(name)
    arguments = [str(pair.programs[name]), *words, "--config", str(pair.configure_truemirror(name, topic))]
    return subprocess.run(arguments, text=True, capture_output=True, check=False)


def mirror_of(name: str) -> str:
    return f"old-{name}"


def check(pair: Pair, name: str, topic: str) -> tuple[str, bool]:
    """The rows of `check` with the cost of the copy or with a failure, and whether `check` lets the copy begin."""
    done = command(pair, name, topic, "check", "--json")
    assert done.stdout, f"check of {name}: {done.stderr}"
    rows = [row for row in json.loads(done.stdout)["rows"] if row["check"] in ("prefix", "holes", "fill") or row["result"] == "FAIL"]
    lines = [f"{'':<12}{line}" for row in rows for key in ("found", "what_to_do") for line in row[key].splitlines()]
    return "\n".join(lines) or f"{'':<12}check names no cost", done.returncode == 0


def copy(pair: Pair, name: str, topic: str, case: Case) -> Copy:
    """Runs a copier until the copy is complete, or for `--seconds`."""
    look = progress_of_mm2(pair, topic, case) if name == "mm2" else progress_of_truemirror(pair, case)
    process, log = pair.start(name, topic, mirror_of(name))
    begin = time.monotonic()
    first: tuple[float, float] | None = None
    peak_disk, is_complete = 0, False
    while not is_complete and time.monotonic() - begin < pair.options.seconds:
        # A look at many partitions takes CPU time from the copy.
        time.sleep(max(0.2, case.partitions / 500))
        assert process.poll() is None, f"{name} ended before the end of its copy; see {log}"
        share, is_complete = look()
        seconds = time.monotonic() - begin
        # The record in front of a gap is no progress.
        if first is None and share > (1 / case.end if case.is_gap else 0):
            first = seconds, share
        disk = disk_bytes(pair.destination, topic)
        peak_disk = max(peak_disk, disk)
    peak_mib = memory_mib(process.pid)
    end(process, 15)
    assert first and (is_complete or first[1] < share < 1), f"{name} is not complete, and makes no progress; see {log}"
    if not is_complete:
        seconds += (1 - share) * (seconds - first[0]) / (share - first[1])
    return Copy(is_complete, seconds, seconds - first[0], disk, peak_disk, peak_mib)


def progress_of_truemirror(pair: Pair, case: Case) -> Callable[[], tuple[float, bool]]:
    """Returns a function that gives the share of the offsets that the copy has, and whether all partitions are MIRRORING at their end."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def look() -> tuple[float, bool]:
        try:
            with opener.open(f"http://127.0.0.1:{pair.http_port}/api/v1/status", timeout=60) as response:
                mirrors = json.load(response)["mirrors"]
        except OSError:
            return 0, False
        partitions: list[dict[str, Any]] = [one for mirror in mirrors for one in mirror["partitions"]]
        failed = [one["reason"] for one in partitions if one["state"] == "FAILED" and one["permanent"]]
        assert not failed, f"a partition is FAILED: {failed[0]}"
        reached = sum(one.get("destination_log_end_offset") or 0 for one in partitions)
        # Clients cannot read a partition that truemirror still leads.
        mirroring = [one for one in partitions if one["state"] == "MIRRORING" and "as broker" not in (one.get("reason") or "")]
        complete = [one for one in mirroring if one.get("destination_high_watermark") == case.end]
        return reached / (case.partitions * case.end), len(complete) == case.partitions
    return look


def progress_of_mm2(pair: Pair, topic: str, case: Case) -> Callable[[], tuple[float, bool]]:
    """The same by records, because MirrorMaker 2 keeps no offsets. Creates the topic, so this time is not in its figures."""
    pair.destination.create_topic(topic, case.partitions, pair.options.brokers, case.configs)
    ends = pair.destination.ends(case.partitions, topic)

    def look() -> tuple[float, bool]:
        share = sum(ends.look().values()) / (case.partitions * case.records)
        return share, share >= 1
    return look


def disk_bytes(cluster: Cluster, topic: str) -> int:
    """The segments of the topic at the first broker, with those that it has not deleted yet."""
    total = 0
    for file in (cluster.directory / "data-1").glob(f"{topic}-[0-9]*/*.log*"):
        try:
            total += file.stat().st_size
        except FileNotFoundError:
            continue
    return total


def expect_exact(pair: Pair, name: str, topic: str, case: Case) -> int:
    """Checks a copy with `verify`, compares its replicas, and looks up offsets by time. Returns the number of its control records."""
    verified = command(pair, name, topic, "verify")
    assert verified.returncode == 0, f"{name}: {verified.stdout}{verified.stderr}"
    directories = [pair.destination.directory / f"data-{node}" for node in range(1, pair.options.brokers + 1)]
    controls = 0
    for partition in range(case.partitions):
        replicas = [read_replica(data / f"{topic}-{partition}", case.start) for data in directories]
        assert len({checksum for checksum, _ in replicas}) == 1, f"{name}: the replicas of partition {partition} differ"
        controls += replicas[0][1]
    ends = pair.destination.ends(case.partitions, topic)
    # Control records have the time of the copy, so a lookup can stop at one of them.
    for record in [] if controls else [0, case.records // 2, case.records - 1]:
        found, wanted = set(ends.look(FIRST_TIMESTAMP + record).values()), case.start + record * case.stride
        assert found == {wanted}, f"{name}: the time of offset {wanted} gives the offsets {found}"
    return controls


def read_replica(log: Path, start: int) -> tuple[int, int]:
    """A checksum of the batches with records from the offset `start` on, and the number of control batches."""
    checksum = controls = 0
    segments = sorted(log.glob("*.log"))
    # The broker may be deleting the segments that end below `start`.
    expired = sum(int(segment.stem) <= start for segment in segments[1:])
    for segment in segments[expired:]:
        if segment.stat().st_size == 0:
            continue
        with segment.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            at = 0
            while at < len(data):
                base, length, attributes, count = struct.unpack_from(">qi9xh34xi", data, at)
                if base >= start and attributes & CONTROL:
                    controls += 1
                elif base >= start and count:
                    checksum = zlib.crc32(data[at:at + 12 + length], checksum)
                at += 12 + length
    return checksum, controls
