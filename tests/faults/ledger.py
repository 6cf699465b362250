"""What the applications have sent, and what Kafka has acknowledged to them. clients/Ledger.java writes the file."""

from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple


class Record(NamedTuple):
    """Everything about a record except its offset. A header makes each record unique."""

    topic: str
    partition: int
    timestamp: int
    key: str
    value: str
    headers: str

    @staticmethod
    def parse(fields: list[str]) -> "Record":
        topic, partition, timestamp, key, value, headers = fields
        return Record(topic, int(partition), int(timestamp), key, value, headers)

    @property
    def is_tombstone(self) -> bool:
        return self.value == "null"


@dataclass(frozen=True)
class Acknowledgement:
    offset: int
    # Seconds since 1970.
    time: float
    # How often the applications had been started by then.
    start: int


class Ledger:
    """A record that was sent, but neither acknowledged nor aborted, is in doubt: a cluster may have it or not."""

    def __init__(self, path: Path) -> None:
        path.touch()
        self.path = path
        self.bytes_read = 0
        self.starts = 0

        self.sent: list[Record] = []
        self.acknowledged: dict[Record, Acknowledgement] = {}
        self.aborted: set[Record] = set()
        # The keys of the orders that the group with auto.offset.reset=latest has read.
        self.audited: set[str] = set()
        # The records that a scenario has deleted on purpose. A copy may keep them or not.
        self.deleted: set[Record] = set()

    def refresh(self) -> None:
        with self.path.open("rb") as file:
            file.seek(self.bytes_read)
            *lines, _incomplete = file.read().split(b"\n")

        for line in lines:
            self.bytes_read += len(line) + 1
            self.add(line.decode().split("\t"))

    def add(self, entry: list[str]) -> None:
        match entry:
            case ["started"]:
                self.starts += 1
            case ["sent", *fields]:
                self.sent.append(Record.parse(fields))
            case ["acknowledged", milliseconds, offset, *fields]:
                self.acknowledged[Record.parse(fields)] = Acknowledgement(int(offset), int(milliseconds) / 1000, self.starts)
            case ["aborted", *fields]:
                self.aborted.add(Record.parse(fields))
            case ["audited", order]:
                self.audited.add(order)
            case _:
                raise ValueError(f"{self.path} has the unknown entry {entry}")

    def mark_deleted(self, topic: str) -> None:
        self.refresh()
        self.deleted.update(record for record in self.sent if record.topic == topic)
