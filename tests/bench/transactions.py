"""The lag of a partition into which exactly-once applications write."""

import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from clusters import TOPIC, Cluster, MovingEnd
from copies import Pair
from link import Link
from processes import say
from profiles import seconds_until

PRODUCERS = 30
LOOK_SECONDS = 0.2
WARM_UP_SECONDS = 20

# How long a copy may go on after the load. Its lag is known by then, so a longer wait would only serve the comparison.
CATCH_UP_SECONDS = 20


def measure(options: Namespace, directory: Path) -> None:
    links = [Link(options.round_trip / 1000) for _ in range(options.brokers)] if options.round_trip else []
    pair = Pair(options, directory, destination_links=links)
    warm_up(pair, min(WARM_UP_SECONDS, options.seconds))

    for name in options.only * options.runs:
        copy = LiveCopy(pair, name)
        say(f"{name}: {copy.follow_load(options.seconds)}")
        say(f"{name}: {copy.finish()}")
        copy.end()


def warm_up(pair: Pair, seconds: int) -> None:
    """Producers and brokers that still compile their code reach only a part of the load."""
    # Without a copy, the compilers of the source and of the producers have the cores to themselves.
    pair.source.create_topic(TOPIC, 1, 1)
    say(f"warm-up of the source: {write_load(pair.source, TOPIC, 2 * seconds):.0f} transactions a second")

    for name in pair.options.only:
        copy = LiveCopy(pair, name)
        say(f"warm-up with {name}: {copy.follow_load(seconds)}")
        copy.end()

    pair.destination.followers.calibrate()


def write_load(source: Cluster, topic: str, seconds: int) -> float:
    """Returns the transactions a second that the producers have reached."""
    return int(source.clients().call("transact", source.servers, topic, PRODUCERS, seconds)) / seconds


class LiveCopy:
    """A copier that mirrors a new topic with one partition."""

    def __init__(self, pair: Pair, name: str) -> None:
        self.pair, self.name, self.topic = pair, name, f"{TOPIC}-{name}-{pair.started}"
        pair.source.create_topic(self.topic, 1, 1)
        self.process, self.log = pair.start(name, self.topic)
        seconds_until(self.process, self.log, "mirroring", 1)

        self.source, self.destination = pair.source.ends(1, self.topic), MovingEnd(pair.destination, self.topic)

    def ends(self) -> tuple[int, int]:
        """The high watermarks of the source and of the copy."""
        assert self.process.poll() is None, f"{self.name} has ended; see {self.log}"
        return self.source.look()[0], self.destination.look()[0]

    def follow_load(self, seconds: int) -> str:
        """Runs the producers, and says how well the copy has kept up."""
        waiting: list[tuple[float, int]] = []
        lag = 0.0

        with ThreadPoolExecutor() as pool:
            load = pool.submit(write_load, self.pair.source, self.topic, seconds)
            while not load.done():
                time.sleep(LOOK_SECONDS)
                written, copied = self.ends()
                waiting.append((time.monotonic(), written))
                waiting = [(at, end) for at, end in waiting if end > copied]
                lag = max([lag] + [time.monotonic() - at for at, _ in waiting])

        rate = load.result()
        written, copied = self.ends()
        return f"{rate:.0f} transactions a second, {copied / written:.2f} of them copied, largest lag {lag:.1f} s"

    def finish(self) -> str:
        """Stops and compares a copy that catches up. The stop of a copy that is far behind would time out."""
        begin = time.monotonic()
        while True:
            written, copied = self.ends()
            waited = time.monotonic() - begin
            if copied >= written:
                break
            if waited >= CATCH_UP_SECONDS:
                return f"BEHIND by {written - copied} of {written} offsets {waited:.0f} s after the load; not stopped and not compared"
            time.sleep(LOOK_SECONDS)

        self.pair.command(self.name, "switch", "--all", "--yes")
        self.pair.expect_equal(self.topic)
        return f"complete {waited:.1f} s after the load; the copy is equal"

    def end(self) -> None:
        self.pair.stop(self.name, self.process)
