"""Starts and stops the applications of clients/Applications.java, and reads their topics. A cluster is given as a client properties file."""

import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

from judge import Consumed, Judge, Topics
from ledger import Ledger, Record
from processes import wait_until
from resident import Resident

PARTITIONS = 3
ORDERS_PER_SECOND = 50
# The longest wait for any condition, in seconds.
TIMEOUT = 180


class NotCaughtUp(Exception):
    """A tool has not done its work in time. That is its result, and the scenario goes on with the other tool."""


def wait_for_tool(what: str, is_done: Callable[[], object], pause: float) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not is_done():
        if time.monotonic() > deadline:
            raise NotCaughtUp(what)
        time.sleep(pause)


class Workload:
    def __init__(self, name: str, clients: Resident, directory: Path) -> None:
        self.clients = clients
        self.prefix = f"{name}-"
        self.topics = Topics(*(self.prefix + topic for topic in Topics._fields))
        self.group = self.prefix + "billing"
        self.topic_pattern = self.prefix + ".*"
        self.group_pattern = self.prefix + "(billing|audit|stats)"
        self.ledger = Ledger(directory / f"{name}.ledger")

    def start(self, cluster: Path, seed: int) -> None:
        self.clients.call("start", cluster, self.prefix, self.ledger.path, seed)

    def stop_group(self) -> None:
        self.clients.call("stop-group", self.prefix)

    def stop(self) -> None:
        self.clients.call("stop", self.prefix)

    def crash(self) -> None:
        self.clients.call("crash", self.prefix)

    def progress(self) -> Counter[str]:
        """The number of acknowledged records in each topic."""
        self.ledger.refresh()
        return Counter(record.topic for record in self.ledger.acknowledged)

    def wait_for(self, progress: Counter[str]) -> None:
        wait_until(f"acknowledgements for {dict(progress)}", TIMEOUT, lambda: self.progress() >= progress, 0.2)

    def judge(self, cluster: Path) -> Judge:
        lines = (line.split("\t") for line in self.clients.call("read", cluster, *self.topics).splitlines())
        consumed = [Consumed(int(offset), Record.parse(fields)) for offset, *fields in lines]

        self.ledger.refresh()
        return Judge(self.topics, self.ledger, consumed)

    def wait_for_copy(self, cluster: Path) -> None:
        """Looks only at the end of each partition, so that a lost record is counted later instead of awaited here."""
        self.ledger.refresh()
        wanted = newest_timestamps(self.ledger.acknowledged)

        def has_caught_up() -> bool:
            found = newest_timestamps(record for _, record in self.judge(cluster).consumed)
            return all(found.get(partition, 0) >= timestamp for partition, timestamp in wanted.items())
        wait_for_tool("the records", has_caught_up, 1.5)

    def wait_for_offsets(self, cluster: Path) -> None:
        wait_for_tool("the group offsets", lambda: self.group_offsets(cluster), 1)

    def group_offsets(self, cluster: Path) -> dict[int, int]:
        lines = self.clients.call("admin", cluster, "group-offsets", self.topics.orders, self.group).splitlines()
        return {int(partition): int(offset) for partition, offset in map(str.split, lines)}


def newest_timestamps(records: Iterable[Record]) -> dict[tuple[str, int], int]:
    return {(record.topic, record.partition): record.timestamp for record in sorted(records, key=lambda record: record.timestamp)}
