"""A few busy partitions among thousands of quiet ones, and how much later their records appear in a copy."""

import statistics
import threading
import time

from processes import DEADLINE, wait_until
from protocol import Client, small_batch

RECORDS_PER_SECOND = 10


class Reader:
    """Notes when each new record of a topic's first partition arrives."""

    def __init__(self, port: int, topic: str) -> None:
        self.client, self.topic = Client(port), topic
        self.offset = self.client.high_watermarks(topic, [0])[0]
        self.arrivals: list[float] = []
        self.is_stopped = False
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self) -> None:
        while not self.is_stopped:
            offset = self.client.poll(self.topic, self.offset)
            self.arrivals += [time.monotonic()] * (offset - self.offset)
            self.offset = offset

    def end(self, records: int) -> list[float]:
        wait_until(f"{records} records of {self.topic}", DEADLINE, lambda: len(self.arrivals) >= records, 0.1)
        self.is_stopped = True
        self.thread.join()
        return self.arrivals


class Trickle:
    """Writes to the first partition of each topic in turn, and reads the first topic and its copy."""

    def __init__(self, port: int, topics: list[str], copy: Reader | None) -> None:
        self.client, self.topics = Client(port), topics
        self.original, self.copy = Reader(port, topics[0]), copy
        self.rounds = 0
        self.is_stopped = False
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def write(self) -> None:
        batch, due = small_batch(), time.monotonic()
        while not self.is_stopped:
            for topic in self.topics:
                due += 1 / RECORDS_PER_SECOND / len(self.topics)
                time.sleep(max(0, due - time.monotonic()))
                self.client.produce(topic, 0, batch)
            self.rounds += 1

    def end(self) -> float:
        """Returns the median of the added latency in seconds, or 0 without a copy."""
        self.is_stopped = True
        self.thread.join()
        originals = self.original.end(self.rounds)
        copies = self.copy.end(self.rounds) if self.copy else originals
        return statistics.median(copied - written for written, copied in zip(originals, copies, strict=True))
