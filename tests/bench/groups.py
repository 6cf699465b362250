"""Busy groups: the age of their commits at the destination, and their cost for a copy."""

import itertools
import random
import time
from argparse import Namespace
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from clusters import TOPIC, Cluster
from copies import PEERS, Pair
from probes import Probe, milliseconds
from processes import DEADLINE, HERE, free_ports, say, wait_until
from profiles import RESTING, ratios, seconds_until, table
from protocol import Client, small_batch

# The copiers get this time to find the groups busy, and the JVMs to compile their code.
SETTLE_SECONDS = 20

BUSY_TOPIC = "busy"


def application(port: int, topic: str, groups: list[str], per_second: int) -> Iterator[tuple[int, float]]:
    """Appends a record, and commits the offset behind it in each group. Yields the offset and the time before its commits."""
    client, batch, due = Client(port), small_batch(), time.monotonic()
    for offset in itertools.count(1):
        client.produce(topic, 0, batch)
        yield offset, time.monotonic()
        for group in groups:
            wait_until(f"a commit of {group}", DEADLINE, partial(client.commit, group, topic, offset), 0.1)
        due = max(due + 1 / per_second, time.monotonic())
        time.sleep(max(0, due - time.monotonic()))


def observer(port: int, topic: str, group: str) -> Iterator[tuple[int, float]]:
    """Yields the commit of a group, and the time. The pauses are random, so that the samples do not follow the rounds of a copier."""
    client = Client(port)
    while True:
        time.sleep(random.uniform(0, 0.2))
        yield client.committed(group, topic), time.monotonic()


def coordinator(cluster: Cluster, group: str) -> int:
    """The port of the broker that coordinates a group."""
    client = Client(cluster.ports[0])
    return int(wait_until(f"the coordinator of {group}", DEADLINE, partial(client.coordinator, group), 0.1))


def wait_for_commit(cluster: Cluster, topic: str, group: str, above: int) -> int:
    """Returns the first commit of a group that is higher than `above`."""
    client = Client(coordinator(cluster, group))
    wait_until(f"a commit of {group} at the {cluster.name}", DEADLINE, lambda: client.committed(group, topic) > above, 0.1)
    return int(client.committed(group, topic))


@dataclass
class Case:
    """A mirror with one busy group, which has the name of its topic."""

    copier: str
    beside_transactions: bool

    @property
    def label(self) -> str:
        return f"{self.copier}, transactions" if self.beside_transactions else self.copier

    @property
    def topic(self) -> str:
        return f"{BUSY_TOPIC}-{self.label.replace(', ', '-')}"

    @property
    def transactional_topics(self) -> list[str]:
        return [f"held-{self.copier}"] if self.beside_transactions else []


def commit_age(options: Namespace, directory: Path) -> None:
    """All cases run at the same time, each in a mirror of its own. They need little CPU time."""
    cases = [Case(name, beside_transactions=False) for name in options.only if name != "no-wait"]
    cases += [Case(name, beside_transactions=True) for name in options.only if name not in PEERS]
    pair = Pair(options, directory)
    pair.peer.more_lines = (HERE / "mm2-groups.properties").read_text()

    applications = []
    for case in cases:
        topics = [case.topic, *case.transactional_topics]
        for topic in topics:
            pair.source.create_topic(topic, 1, 1)
        applications.append(Probe(application(coordinator(pair.source, case.topic), case.topic, [case.topic], 10)))
        # MirrorMaker 2 looks for groups at its start, and then every ten minutes.
        wait_for_commit(pair.source, case.topic, case.topic, 0)
        pair.listener_port, pair.http_port = free_ports(2)
        pair.start(case.copier, "|".join(topics))
    for case in cases:
        wait_for_commit(pair.destination, case.topic, case.topic, 0)

    clients = pair.source.clients()
    held = ",".join(topic for case in cases for topic in case.transactional_topics)
    if held:
        clients.send("hold", pair.source.servers, held, options.transaction_seconds, SETTLE_SECONDS + options.seconds)
    time.sleep(SETTLE_SECONDS)
    observers = [Probe(observer(coordinator(pair.destination, case.topic), case.topic, case.topic)) for case in cases]
    time.sleep(options.seconds)
    observed = [probe.end() for probe in observers]
    if held:
        clients.receive("hold", DEADLINE)

    say(f"each group commits ten times a second; a transaction stays open for {options.transaction_seconds} s")
    say(f"{'age of the commit':<28}  median s   p95 s   maximum s   samples")
    for case, probe, samples in zip(cases, applications, observed, strict=True):
        committed_at = dict(probe.end())
        assert all(offset in committed_at for offset, _ in samples), f"{case.label}: the destination had a commit that nobody made"
        ages = [at - committed_at[offset] for offset, at in samples]
        median, p95 = (milliseconds(ages, share) / 1000 for share in (0.5, 0.95))
        say(f"{case.label:<28}{median:10.2f}{p95:8.2f}{max(ages):12.2f}{len(ages):10}")


class PairWithGroups(Pair):
    """While there are `groups`, a copy is measured in a process that already copies their commits."""

    def __init__(self, options: Namespace, directory: Path) -> None:
        super().__init__(options, directory)
        self.groups: list[str] = []

    def start(self, name: str, topics: str, mirror: str | None = None) -> Any:
        if not self.groups:
            return super().start(name, topics, mirror)

        self.source.create_topic(BUSY_TOPIC, 1, 1)
        self.application = Probe(application(coordinator(self.source, self.groups[0]), BUSY_TOPIC, self.groups, 2))
        wait_for_commit(self.source, BUSY_TOPIC, self.groups[-1], 0)

        # The pause saves the backlog until the copier has copied a change of the commits, and so knows that the groups are busy.
        process, log = super().start(name, [topics, BUSY_TOPIC], mirror)
        seconds_until(process, log, "mirroring", self.options.partitions + 1)
        self.command(name, "pause", "--topics", topics)
        seconds_until(process, log, RESTING, self.options.partitions)
        first = wait_for_commit(self.destination, BUSY_TOPIC, self.groups[-1], 0)
        wait_for_commit(self.destination, BUSY_TOPIC, self.groups[-1], first)

        # The measurement begins when this method returns, so records must flow again by then.
        ends = self.destination.ends(self.options.partitions, topics)
        paused_at = ends.look()
        assert paused_at != self.source.ends(self.options.partitions, topics).look(), f"{name} was too quick to be paused; raise --size"
        self.command(name, "resume", "--topics", topics)
        wait_until(f"the copy of {name} (see {log})", DEADLINE, lambda: ends.look() != paused_at, 0.02)
        return process, log

    def stop(self, name: str, process: Any) -> None:
        super().stop(name, process)
        if self.groups:
            self.application.end()
            # Kafka deletes the commits with the topic.
            for cluster in self.source, self.destination:
                cluster.delete_topic(BUSY_TOPIC)


def beside_busy_groups(options: Namespace, directory: Path) -> None:
    assert not {"limit", *PEERS} & set(options.only), "only truemirror can pause a topic; remove limit and mm2 from --only"
    pair = PairWithGroups(options, directory)
    pair.fill()
    pair.warm_up()

    pair.groups = [f"{BUSY_TOPIC}-{number}" for number in range(options.groups)]
    say(f"{options.groups} groups commit twice a second in another topic of the mirror, while it copies {TOPIC}")
    ratios(table(options.runs, {name: partial(pair.copy, name) for name in options.only}))
