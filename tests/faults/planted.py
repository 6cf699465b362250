"""Proves that the judge can fail: plants each kind of damage on a real cluster, and expects exactly that damage to be counted."""

import argparse
from collections import Counter
from pathlib import Path

import processes
from judge import Counts
from jvm import compile_clients, fetch_kafka
from ledger import Record
from trial import Trial
from verdicts import (
    Claim,
    SourceData,
    StatedLoss,
    Verdict,
    promises_of_mirrormaker,
    promises_of_truemirror,
)
from workload import TIMEOUT, Workload


class Damage:
    """The damage adds up, so each step names only the counts that it changes."""

    def __init__(self, workload: Workload, cluster: Path) -> None:
        self.workload = workload
        self.topics = workload.topics
        self.cluster = cluster
        self.expected = Counts()

    def expect(self, damage: str, **changes: int) -> None:
        self.expected = self.expected._replace(**{name: getattr(self.expected, name) + change for name, change in changes.items()})
        counted = self.workload.judge(self.cluster).counts()
        assert counted == self.expected, f"after {damage}, the judge has {counted} instead of {self.expected}"

    def records(self, topic: str) -> list[Record]:
        """The records of partition 0, which is the partition that the admin commands change."""
        return [record for _, record in self.workload.judge(self.cluster).consumed if (record.topic, record.partition) == (topic, 0)]

    def write(self, record: Record) -> None:
        self.workload.clients.call("write", self.cluster, *record)

    def admin(self, *words: object) -> None:
        self.workload.clients.call("admin", self.cluster, *words)

    def delete_first(self, topic: str) -> Record:
        record = self.records(topic)[0]
        self.admin("delete-records", topic, self.workload.ledger.acknowledged[record].offset + 1)
        return record

    def run_applications(self) -> None:
        self.workload.start(self.cluster, seed=1)
        self.workload.stop()


def fill_topics(workload: Workload, cluster: Path) -> None:
    """Leaves aborted records, updated and deleted keys, and a group with a backlog."""
    topics = workload.topics
    workload.start(cluster, seed=1)
    workload.wait_for(Counter({topics.invoices: 50, topics.payments: 30, topics.accounts: 200}))
    workload.stop_group()
    workload.wait_for(workload.progress() + Counter({topics.orders: 60}))

    def has_aborted() -> bool:
        workload.ledger.refresh()
        return bool(workload.ledger.aborted)
    processes.wait_until("an aborted transaction", TIMEOUT, has_aborted, 0.2)
    workload.stop()


def plant_in_group(damage: Damage) -> None:
    damage.admin("shift-group", damage.topics.orders, damage.workload.group, 2)
    damage.run_applications()
    damage.expect("a group offset that is too high", skipped=2)

    damage.admin("shift-group", damage.topics.orders, damage.workload.group, -3)
    damage.run_applications()
    damage.expect("a group offset that is too low", repeated=3)


def plant_in_records(damage: Damage) -> None:
    order = damage.delete_first(damage.topics.orders)
    damage.expect("a deleted order", lost=1)
    damage.write(order._replace(value="changed"))
    damage.write(order._replace(timestamp=order.timestamp + 1))
    damage.expect("two changed orders", unexpected=2)
    damage.write(order)
    damage.expect("an order at another offset", lost=-1, other_offset=1)
    damage.write(order)
    damage.expect("a duplicate", duplicated=1)

    damage.delete_first(damage.topics.payments)
    damage.expect("a deleted transactional record", lost=1)
    damage.write(min(damage.workload.ledger.aborted))
    damage.expect("an aborted record that is visible", unexpected=1)

    damage.delete_first(damage.topics.invoices)
    damage.expect("deleted output", lost=1, skipped=1)


def plant_in_compacted_topic(damage: Damage) -> None:
    updates = damage.records(damage.topics.accounts)
    latest = {update.key: update for update in updates}

    outdated = next(update for update in updates if update != latest[update.key])
    damage.write(outdated)
    damage.expect("an old value after the newest one", lost=1, duplicated=1)

    tombstone = next(update for update in latest.values() if update.is_tombstone and update.key != outdated.key)
    damage.write(tombstone._replace(value="back"))
    damage.expect("a deleted key that is back", lost=1, unexpected=1)


def plant_in_claims(damage: Damage) -> None:
    def verdict_after(stated: StatedLoss | None) -> Verdict:
        trial = Trial(damage.workload)
        trial.check_move(damage.cluster, lambda: Claim("planted", stated))
        return trial.verdict(damage.cluster, promises_of_truemirror(SourceData.INTACT, has_failed_over=False, replayed=0))

    lost = damage.expected.lost
    every_count = {"lost", "duplicated", "unexpected", "other offset", "skipped", "repeated"}
    assert set(verdict_after(StatedLoss(records=lost, seconds=3600)).broken_promises()) == every_count
    for understated in StatedLoss(records=lost - 1, seconds=None), StatedLoss(records=None, seconds=0), None:
        assert set(verdict_after(understated).broken_promises()) == every_count | {"understated loss"}, understated

    of_mirrormaker = Trial(damage.workload).verdict(damage.cluster, promises_of_mirrormaker(SourceData.INTACT))
    assert set(of_mirrormaker.broken_promises()) == {"lost", "duplicated", "unexpected", "skipped"}


def run(options: argparse.Namespace, directory: Path) -> None:
    clients = compile_clients(fetch_kafka(), directory).start(directory / "clients.log", log_level="WARN")
    cluster = directory / "cluster.properties"
    cluster.write_text(f"bootstrap.servers={options.servers}\n")

    workload = Workload(options.name, clients, directory)
    fill_topics(workload, cluster)

    damage = Damage(workload, cluster)
    plant_in_group(damage)
    plant_in_records(damage)
    plant_in_compacted_topic(damage)
    plant_in_claims(damage)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("servers", help="the brokers of a cluster without authentication")
    parser.add_argument("name", help="the cluster has the empty topics NAME-orders, NAME-payments, NAME-accounts and NAME-invoices")
    parser.add_argument("dir", help="where the logs go")
    parser.set_defaults(keep=False)
    processes.main(parser.parse_args(), run)
