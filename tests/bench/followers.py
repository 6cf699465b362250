"""The distance between the leaders of a destination and their followers."""

import statistics
import time
from argparse import ArgumentParser, Namespace

from link import Link
from processes import say
from protocol import Client

API_VERSIONS = 18
SAMPLES_PER_BROKER = 100
LARGEST_CORRECTION_SECONDS = 0.0003


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--follower-round-trip", default=0, type=milliseconds, metavar="MS",
                        help="milliseconds between the brokers of the destination; needs --brokers 2 or 3 (default 0)")


def milliseconds(text: str) -> float:
    if not 0 <= float(text) < float("inf"):
        raise ValueError(text)
    return float(text)


def check_arguments(parser: ArgumentParser, options: Namespace) -> None:
    if options.follower_round_trip and options.brokers < 2:
        parser.error("--follower-round-trip needs followers; add --brokers 3")


class Followers:
    """A link in front of each leader, or no links if the followers are nearby.

    A link puts the whole round trip in front of a Fetch. A leader learns of a follower's progress only from the next Fetch, so it sees the
    same times as with half of the delay each way, and the records need not pass through Python.
    """

    def __init__(self, options: Namespace) -> None:
        self.round_trip: float = options.follower_round_trip / 1000
        self.links = [Link(self.round_trip) for _ in range(options.brokers)] if self.round_trip else []
        # During a takeover truemirror is the leader, and it must be no nearer than a broker.
        self.takeover_link = Link(self.round_trip) if self.round_trip else None

    def set_delay(self, seconds: float) -> None:
        for link in filter(None, [*self.links, self.takeover_link]):
            link.round_trip = seconds

    def calibrate(self) -> None:
        """Sets the wanted round trip and prints the measured one. The threads of a link need time to wake, so its delay must be shorter."""
        if not self.links:
            return

        self.set_delay(self.round_trip)
        # The lower quartile leaves out the waits for a busy core, which may be over when the measurement begins.
        excess = statistics.quantiles(self.sample(), n=4)[0] - self.round_trip
        self.set_delay(self.round_trip - min(max(excess, 0), LARGEST_CORRECTION_SECONDS))

        measured = [seconds * 1000 for seconds in self.sample()]
        deciles = statistics.quantiles(measured, n=10)
        say(f"round trip between the destination's brokers: {self.round_trip * 1000:g} ms wanted, {statistics.median(measured):.2f} ms "
            f"measured (p10 {deciles[0]:.2f}, p90 {deciles[-1]:.2f})")

    def sample(self) -> list[float]:
        """Sends the same request through each link and past it, so that the broker's own time does not count."""
        added: list[float] = []
        for link in self.links:
            distant, nearby = Client(link.port), Client(link.broker_port)
            for _ in range(SAMPLES_PER_BROKER):
                through = response_seconds(distant)
                # A broker answers more slowly after a pause, so both requests follow one.
                time.sleep(self.round_trip)
                added.append(through - response_seconds(nearby))
        return added


def response_seconds(client: Client) -> float:
    begin = time.monotonic()
    client.call(API_VERSIONS, 0, b"")
    return time.monotonic() - begin
