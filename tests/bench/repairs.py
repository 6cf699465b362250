"""The preview and the repair of a diverged topic whose source is far away."""

import statistics
import time
from argparse import Namespace
from pathlib import Path

from copies import Pair
from link import Link
from loads import timed_command
from processes import say
from profiles import seconds_until
from protocol import Client, small_batch

# The records of each partition: mirrored ones, and those that only the destination has.
COMMON_RECORDS = 10
STRAY_RECORDS = 3


def produce(port: int, topic: str, partitions: int, records: int) -> None:
    client = Client(port)
    for partition in list(range(partitions)) * records:
        client.produce(topic, partition, small_batch())


def repair(pair: Pair, topic: str, partitions: int) -> tuple[float, float]:
    """Returns the seconds of the preview, and those from `start` until all partitions are MIRRORING again."""
    name = pair.options.only[0]
    pair.source.create_topic(topic, partitions, 1)
    produce(pair.source.ports[0], topic, partitions, COMMON_RECORDS)
    process, log = pair.start(name, topic)
    seconds_until(process, log, "mirroring", partitions)
    timed_command(pair, name, "switch", "--all", "--yes")

    produce(pair.destination.ports[0], topic, partitions, STRAY_RECORDS)
    produce(pair.source.ports[0], topic, partitions, 1)
    lines, preview = timed_command(pair, name, "start", "--all", "--dry-run")
    assert any(f": {partitions * STRAY_RECORDS} records, which will be saved" in line for line in lines), "\n".join(lines)

    begun = time.monotonic()
    timed_command(pair, name, "start", "--all", "--yes")
    seconds_until(process, log, "mirroring", 2 * partitions)
    repaired = time.monotonic() - begun

    pair.expect_equal(topic)
    pair.stop(name, process)
    say(f"partitions: {partitions}, preview {preview:.1f} s, repair {repaired:.1f} s")
    return preview, repaired


def measure(options: Namespace, directory: Path) -> None:
    link = Link(options.round_trip / 1000)
    pair = Pair(options, directory, link)
    pair.more_lines = '[mirror.policy]\non_divergence = "recreate"'

    times: dict[int, list[tuple[float, float]]] = {1: [], options.partitions: []}
    for number, partitions in enumerate(list(times) * options.runs):
        times[partitions].append(repair(pair, f"diverged-{number}", partitions))

    narrow, wide = ([statistics.median(some) for some in zip(*runs, strict=True)] for runs in times.values())
    for step, one, many in zip(["preview", "repair"], narrow, wide, strict=True):
        say(f"{step}, medians of {options.runs} runs: {many:.1f} s for {options.partitions} partitions, {many / one:.2f} times the {one:.1f} s for one")
