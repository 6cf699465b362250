"""The scenario in which running clients follow each move through HAProxy. MirrorMaker 2 has no counterpart."""

import time
from collections.abc import Callable
from pathlib import Path

from clusters import make_certificate
from processes import wait_until
from programs import Programs
from report import Chapter, progress
from shared_address import SharedAddress
from shared_clients import CONSUMERS, SharedClients
from sites import Site
from truemirror import Truemirror
from workload import TIMEOUT, Workload

SHARED_NAME = "localhost"
TOPIC = "tm-orders"
PARTITIONS = 2
# An election needs two replicas.
BROKERS = 2
# The time of work between two steps, and the time for which the link is cut before the failover.
WORK_SECONDS = 5
# A client that takes longer to follow a move counts as left behind.
FOLLOW_SECONDS = 90


class Damage(Exception):
    """A client is left behind, or records are lost or skipped. This ends the scenario."""


def one_address(programs: Programs, chapter: Chapter, directory: Path) -> None:
    """Java and librdkafka clients know only the address of an HAProxy, which `truemirror follow` points to the active cluster. They use
    TLS with a shared name, and are restarted only when they exit. They run through a switch, a failover, the return of the old site, a
    replay and a failback. While the old site is down, HAProxy cannot resolve its brokers' names, and is restarted. `follow` is killed
    before the failback, and started again when that command has ended."""
    damage = Moves(programs, chapter, directory, has_setting=True).play()
    chapter.add_result_without_counts("One address", Truemirror.name, damage or "no record lost or skipped, and no client left behind")
    if damage:
        chapter.tools_with_broken_promises.add(Truemirror.name)


def one_address_without_setting(programs: Programs, chapter: Chapter, directory: Path) -> None:
    """The same scenario without `shared_address`, which shows that the judge finds the damage that the setting prevents."""
    damage = Moves(programs, chapter, directory, has_setting=False).play()
    assert damage, "the judge has found no damage without shared_address"
    chapter.add_result_without_counts("One address, without the setting", Truemirror.name, f"as expected: {damage}")


class Moves:
    def __init__(self, programs: Programs, chapter: Chapter, directory: Path, has_setting: bool) -> None:
        self.chapter = chapter
        self.directory = directory

        self.tools = programs.clients.start(directory / "tools.log", log_level="WARN")
        keystore = make_certificate(directory, SHARED_NAME)
        self.east = self.active = Site("east", BROKERS, programs.kafka, self.tools, directory, keystore)
        self.west = self.standby = Site("west", BROKERS, programs.kafka, self.tools, directory, keystore)

        self.workload = Workload("tm", self.tools, directory)
        self.workload.group_pattern = "tm-.*"
        settings = f"policy.shared_address = {str(has_setting).lower()}\n"
        self.truemirror = Truemirror(programs.truemirror, self.workload, self.east, self.west, directory, settings)

        self.address = SharedAddress(self.truemirror, directory)
        self.clients = SharedClients(programs.kafka, f"{SHARED_NAME}:{self.address.port}", directory / "tls.crt", TOPIC, directory)

    def play(self) -> str:
        """Returns the damage in words, which is empty if there is none."""
        try:
            self.set_up()
            self.move("switch", self.truemirror.switch)

            self.destroy_active_site()
            self.move("failover", self.truemirror.fail_over)
            self.bring_back_standby()
            self.chapter.add_action(Truemirror.name, self.truemirror.replay(self.active, [TOPIC]))

            self.move("failback", self.switch_without_follower)
            self.judge()
        except Damage as damage:
            return str(damage)
        return ""

    def set_up(self) -> None:
        for site in self.east, self.west:
            site.cluster.wait()
            site.allow_applications(self.workload.prefix)
        self.east.cluster.create_topic(TOPIC, PARTITIONS, BROKERS)
        for site in self.east, self.west:
            self.truemirror.grant_permissions(site)
        for site in self.east, self.west:
            self.truemirror.start(site)

        progress("starting HAProxy, truemirror follow and the clients")
        self.address.start()
        self.clients.start_java("idempotent-1", "idempotent-2", "idempotent-3", "transactional")
        self.clients.start_librdkafka("idempotent-1", "idempotent-2")
        self.clients.start_java(*CONSUMERS)
        self.clients.start_librdkafka(*CONSUMERS)

        waiting = self.wait_for_clients(time.time())
        assert not waiting, f"these clients have not begun to work: {waiting}"
        self.wait_until_protected()

    def wait_until_protected(self) -> None:
        def is_protected() -> bool:
            status = self.truemirror.read_status(self.standby)
            return status.is_ready and not {"not-fenced", "producer-ids-unproved"} & set(status.findings)

        wait_until(f"a ready standby on {self.standby.name}", TIMEOUT, is_protected, 1)
        time.sleep(WORK_SECONDS)

    def wait_for_clients(self, since: float) -> list[str]:
        """Returns the clients that do not work on the active cluster in time."""
        deadline = time.monotonic() + FOLLOW_SECONDS
        while (waiting := self.clients.not_working(self.active.cluster.tls_ports, since)) and time.monotonic() < deadline:
            time.sleep(0.2)
        return waiting

    def move(self, name: str, command: Callable[[Site], object]) -> None:
        progress(f"{name} to {self.standby.name}")
        exits = self.exits()
        began = time.time()
        command(self.standby)
        ended = time.time()
        self.active, self.standby = self.standby, self.active

        if waiting := self.wait_for_clients(ended):
            raise Damage(f"{FOLLOW_SECONDS} s after the {name}, these clients did not work on {self.active.name}: {', '.join(waiting)}")

        restarted = sum(count > exits[client] for client, count in self.exits().items())
        summary = (f"the command took {ended - began:.0f} s; all {len(self.clients.names)} clients work again {time.time() - began:.0f} s "
                   f"after its start; {restarted} of them had exited")
        self.chapter.add_summary(f"{name} to {self.active.name}", Truemirror.name, summary)

    def switch_without_follower(self, standby: Site) -> None:
        """The new follower must catch up with a move that it has not seen."""
        progress("killing truemirror follow")
        self.address.kill_follower()
        self.truemirror.switch(standby)
        self.address.start_follower(self.directory / "follow-restarted.log")

    def exits(self) -> dict[str, int]:
        self.clients.refresh()
        return {name: self.clients.events[name].exits for name in self.clients.names}

    def destroy_active_site(self) -> None:
        """The link fails first, so the site dies with records that consumers have read, and that the standby does not have."""
        self.wait_until_protected()
        for link in self.east.links + self.west.links:
            link.is_up.clear()
        time.sleep(WORK_SECONDS)

        progress(f"killing all processes at {self.active.name}")
        for broker in self.active.brokers:
            self.active.kill(broker)
        self.truemirror.kill(self.active)
        self.address.lose_names(remaining=self.standby)

    def bring_back_standby(self) -> None:
        # New producers get the next IDs of this cluster, while those that have followed keep the IDs of the other one.
        self.clients.start_java(*(f"late-idempotent-{number}" for number in range(1, 5)))

        progress(f"restarting {self.standby.name}")
        self.address.resolve_only(self.east, self.west)
        for broker in self.standby.brokers:
            self.standby.restart(broker)
        for link in self.east.links + self.west.links:
            link.is_up.set()
        self.truemirror.start(self.standby)
        self.wait_until_protected()

    def judge(self) -> None:
        time.sleep(WORK_SECONDS)
        self.clients.stop_producers()
        acknowledged = self.clients.acknowledged()

        def stored() -> set[str]:
            lines = self.tools.call("read", self.active.as_admin, TOPIC).splitlines()
            return {line.split("\t")[5] for line in lines}

        # The killed transactional producer can hold back the last stable offset until its transaction times out.
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline and (acknowledged - stored() or self.clients.skipped(acknowledged)):
            time.sleep(2)

        values = stored()
        lost, skipped = acknowledged - values, self.clients.skipped(values)
        failed = sum(events.failed_sends for events in self.clients.events.values())
        summary = (f"{len(lost):,} of {len(acknowledged):,} acknowledged records are lost, and consumers have skipped "
                   f"{sum(skipped.values()):,}; producers continued after {failed:,} failed sends")
        self.chapter.add_summary("the end", Truemirror.name, summary)

        if lost or skipped:
            raise Damage(f"{len(lost):,} acknowledged records are lost; skipped by each consumer: {skipped}")
