"""Compares the records on a cluster with the ledger. It knows nothing about the tool that has copied them."""

from collections import defaultdict
from dataclasses import dataclass
from typing import NamedTuple

from ledger import Ledger, Record


class Topics(NamedTuple):
    orders: str
    payments: str
    # This topic is compacted.
    accounts: str
    # The group writes an invoice for each order, with the order's key.
    invoices: str


class Counts(NamedTuple):
    lost: int = 0
    duplicated: int = 0
    unexpected: int = 0
    other_offset: int = 0
    skipped: int = 0
    repeated: int = 0


class Consumed(NamedTuple):
    offset: int
    record: Record


@dataclass(frozen=True)
class Judge:
    topics: Topics
    ledger: Ledger
    # The records of each partition are in the order of their offsets.
    consumed: list[Consumed]

    def counts(self) -> Counts:
        """Skipped work is only meaningful after the group has read to the end of its input."""
        offsets = defaultdict(list)
        for offset, record in self.consumed:
            offsets[record].append(offset)

        expected = set(self.ledger.sent) - self.ledger.aborted
        acknowledged = self.ledger.acknowledged
        return Counts(
            lost=len(self.lost()),
            duplicated=len(self.consumed) - len(offsets),
            unexpected=len(offsets.keys() - expected),
            other_offset=sum(acknowledged[record].offset not in offsets[record] for record in offsets.keys() & acknowledged.keys()),
            skipped=len(self.keys(self.topics.orders) - self.keys(self.topics.invoices)),
            repeated=self.repeated_work(),
        )

    def skipped_with_latest(self) -> int:
        return len(self.keys(self.topics.orders) - self.ledger.audited)

    def lost(self) -> set[Record]:
        absent = self.ledger.acknowledged.keys() - self.ledger.deleted - {record for _, record in self.consumed}
        lost_input = {record for record in absent if record.topic in (self.topics.orders, self.topics.payments)}

        # An invoice that the group has written again is repeated work, not a loss.
        invoiced = self.keys(self.topics.invoices)
        lost_output = {record for record in absent if record.topic == self.topics.invoices and record.key not in invoiced}
        return lost_input | lost_output | self.lost_updates()

    def lost_updates(self) -> set[Record]:
        """Compaction may remove all but the last record of a key. That must be the last acknowledged one, or a later one in doubt."""
        valid: dict[str, list[Record]] = {}
        for record in self.ledger.sent:
            if record.topic != self.topics.accounts:
                continue
            if record in self.ledger.acknowledged:
                valid[record.key] = [record]
            elif record.key in valid:
                valid[record.key].append(record)

        latest = {record.key: record for _, record in self.consumed if record.topic == self.topics.accounts}

        def is_in_effect(update: Record) -> bool:
            return latest[update.key] == update if update.key in latest else update.is_tombstone

        return {updates[0] for updates in valid.values() if not any(map(is_in_effect, updates))}

    def repeated_work(self) -> int:
        """A rebalance can also make the group repeat an order. No tool causes that, so an order counts once for each start."""
        work = {(record.key, acknowledgement.start) for record, acknowledgement in self.ledger.acknowledged.items()
                if record.topic == self.topics.invoices}
        return len(work) - len({order for order, _ in work})

    def keys(self, topic: str) -> set[str]:
        return {record.key for _, record in self.consumed if record.topic == topic}
