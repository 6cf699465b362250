"""`verify`, a rescue and `replay` of a large topic, against bare loops that read or write the same bytes."""

import statistics
import struct
import time
from argparse import Namespace
from collections import defaultdict
from pathlib import Path

from clusters import TOPIC, produce
from copies import Pair
from loads import timed_command
from processes import DEADLINE, kill_all, say, wait_until
from profiles import seconds_until
from protocol import Client, small_batch, text

FETCH_BYTES = 1 << 20
# A batch begins with its offset and its length, and has the delta of its last offset 11 bytes later.
BATCH_HEADER, BYTES_BEFORE_LENGTH = struct.Struct(">qi11xi"), 12
RESCUED = "records that only the destination had are in the rescue topic"

BARE_READ, BARE_COPY = "reading both topics", "copying the topic"
BASELINES = {"verify": BARE_READ, "rescue": BARE_COPY, "replay": BARE_COPY}


def read_partition(client: Client, partition: int, end: int) -> None:
    """Fetches all batches, and looks only at their headers."""
    offset = 0
    while offset < end:
        wanted = text(TOPIC) + struct.pack(">iiqi", 1, partition, offset, FETCH_BYTES)
        answer = client.call(1, 4, struct.pack(">iiiibi", -1, 0, 1, FETCH_BYTES, 0, 1) + wanted)
        answer.take("i"), answer.take("i"), answer.text(), answer.take("i"), answer.take("i")
        error = answer.take("h")
        assert error == 0, f"fetch from {TOPIC}-{partition}: error {error}"

        answer.take("q"), answer.take("q"), answer.take("i"), answer.take("i")
        while answer.at + BATCH_HEADER.size <= len(answer.data):
            base, length, last_delta = BATCH_HEADER.unpack_from(answer.data, answer.at)
            answer.at += BYTES_BEFORE_LENGTH + length
            # A response can end inside a batch.
            if answer.at <= len(answer.data):
                offset = base + last_delta + 1


def read_both(pair: Pair, ends: dict[int, int]) -> float:
    begun = time.monotonic()
    for cluster in pair.source, pair.destination:
        client = Client(cluster.ports[0])
        for partition, end in ends.items():
            read_partition(client, partition, end)
    return time.monotonic() - begun


def recover(options: Namespace, pair: Pair) -> dict[str, float]:
    """Returns the seconds of each step."""
    name = options.only[0]
    pair.fill()
    pair.copy("limit")
    seconds = {BARE_COPY: pair.topic.bytes / 1e6 / pair.copy("limit").rate}

    pair.more_lines = '[mirror.policy]\non_divergence = "recreate"'
    pair.destination.create_topic(TOPIC, options.partitions, 1)
    process, log = pair.start(name, TOPIC)
    ends = pair.source.ends(options.partitions).look()
    copy_ends = pair.destination.ends(options.partitions)
    wait_until(f"the copy (see {log})", DEADLINE, lambda: copy_ends.look() == ends, 0.2)
    seconds[BARE_READ] = read_both(pair, ends)
    _, seconds["verify"] = timed_command(pair, name, "verify")

    timed_command(pair, name, "switch", "--all", "--yes")
    stray_records = produce(options, pair.destination).records - pair.topic.records
    source = Client(pair.source.ports[0])
    for partition in ends:
        source.produce(TOPIC, partition, small_batch())

    begun = time.monotonic()
    timed_command(pair, name, "start", "--all", "--yes")
    seconds_until(process, log, RESCUED, 1)
    seconds["rescue"] = time.monotonic() - begun
    seconds_until(process, log, "mirroring", 2 * options.partitions)

    # A replay ends when the mirror has copied its records too.
    pair.expect_equal(TOPIC)
    lines, seconds["replay"] = timed_command(pair, name, "replay", "--topics", TOPIC, "--yes")
    assert any(f"{stray_records} records" in line for line in lines), "\n".join(lines)
    return seconds


def measure(options: Namespace, directory: Path) -> None:
    runs: dict[str, list[float]] = defaultdict(list)
    for number in range(options.runs):
        of_run = directory / str(number)
        of_run.mkdir()
        for step, seconds in recover(options, Pair(options, of_run, fills=3)).items():
            say(f"{step}: {seconds:.1f} s")
            runs[step].append(seconds)
        kill_all()

    say(f"medians of {options.runs} runs:")
    for step, baseline in BASELINES.items():
        seconds, bare = statistics.median(runs[step]), statistics.median(runs[baseline])
        say(f"  {step:<8}{seconds:6.1f} s, {seconds / bare:.1f} times the {bare:.1f} s of {baseline}")
