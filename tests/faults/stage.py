"""Two sites with both tools, and the steps that scenarios are made of.

The tools run at the same time on the same clusters, each with its own topics and applications. So a fault hits both at the same moment.
"""

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from bystander import Bystander
from copier import Copier
from mirrormaker import MirrorMaker
from programs import Programs
from report import Chapter, progress
from sites import Site
from trial import Trial
from truemirror import Truemirror
from verdicts import Claim, SourceData
from workload import ORDERS_PER_SECOND, PARTITIONS, TIMEOUT, NotCaughtUp, Workload

COMPACTED = {"cleanup.policy": "compact", "segment.ms": "5000", "min.cleanable.dirty.ratio": "0.01"}
SYNC_ACCESS = """acls.include = ["TOPIC", "GROUP", "TRANSACTIONAL_ID"]
quotas.sync = true
"""


class Stage:
    def __init__(self, programs: Programs, brokers: int, disks: int, seed: str, chapter: Chapter, directory: Path) -> None:
        self.random = random.Random(seed)
        self.chapter = chapter
        self.programs = programs
        self.directory = directory

        clients = programs.clients.start(directory / "clients.log", log_level="WARN")
        self.east = self.active = Site("east", brokers, programs.kafka, clients, directory, disks=disks)
        self.west = self.standby = Site("west", brokers, programs.kafka, clients, directory, disks=disks)

        self.truemirror = Truemirror(programs.truemirror, Workload("tm", clients, directory), self.east, self.west, directory,
                                     SYNC_ACCESS)
        self.mirrormaker = MirrorMaker(programs.mirrormaker, Workload("mm", clients, directory), self.east, directory)
        self.trials: dict[Copier, Trial] = {copier: Trial(copier.workload) for copier in (self.truemirror, self.mirrormaker)}
        # The tools that have left the scenario, each with its result.
        self.dropouts: dict[Copier, str] = {}

    @property
    def copiers(self) -> list[Copier]:
        return list(self.trials)

    @property
    def workloads(self) -> list[Workload]:
        return [copier.workload for copier in self.trials]

    def with_tool(self, copier: Copier, step: Callable[[], object]) -> None:
        """Takes a step that waits for a tool. If the tool does not catch up in time, the scenario goes on without it."""
        if copier not in self.trials:
            return

        try:
            step()
        except NotCaughtUp as awaited:
            self.drop(copier, f"did not catch up: {TIMEOUT} s were not enough for {awaited}")
            self.chapter.tools_with_broken_promises.add(copier.name)
            copier.workload.crash()
            progress(f"{copier.name} {self.dropouts[copier]}")

    def drop(self, copier: Copier, result: str) -> None:
        if self.trials.pop(copier, None):
            self.dropouts[copier] = result

    def set_up(self) -> None:
        """Returns when the applications work on east, and both tools copy their records and offsets to west."""
        for site in self.east, self.west:
            site.cluster.wait()
            for workload in self.workloads:
                site.allow_applications(workload.prefix)
        self.bystander = Bystander(self.east, self.west)
        for site in self.east, self.west:
            self.truemirror.grant_permissions(site)

        for workload in self.workloads:
            for topic in workload.topics:
                self.create_topic(topic, COMPACTED if topic == workload.topics.accounts else {})
        self.start_applications()

        progress("starting truemirror and MirrorMaker 2")
        self.truemirror.start(self.east)
        for copier in self.copiers:
            copier.start(self.west)
        self.wait_for_copies()
        for copier in self.copiers:
            self.with_tool(copier, partial(copier.workload.wait_for_offsets, self.west.as_admin))
        self.wait_for_truemirror()
        self.work()

    def create_topic(self, topic: str, configs: dict[str, str]) -> None:
        self.east.cluster.create_topic(topic, PARTITIONS, len(self.east.brokers), configs)

    # The applications

    def start_applications(self) -> None:
        progress(f"starting the applications on {self.active.name}")
        seed = self.random.getrandbits(32)
        for workload in self.workloads:
            workload.start(self.active.as_application, seed)
        self.wait_for_all_applications()

    def wait_for_all_applications(self) -> None:
        for workload in self.workloads:
            workload.wait_for(workload.progress() + Counter(workload.topics))

    def stop_applications(self) -> None:
        for workload in self.workloads:
            workload.stop()

    def work(self, seconds: float = 2) -> None:
        """Waits for the orders of so many seconds. The seed adds up to two seconds, which varies the moment of the next fault."""
        orders = round((seconds + self.random.uniform(0, 2)) * ORDERS_PER_SECOND)
        goals = {workload: workload.progress() + Counter({workload.topics.orders: orders}) for workload in self.workloads}
        for workload, goal in goals.items():
            workload.wait_for(goal)

    def wait_for_copies(self) -> None:
        for copier in self.copiers:
            self.with_tool(copier, partial(copier.workload.wait_for_copy, self.standby.as_admin))

    def wait_for_truemirror(self) -> None:
        self.with_tool(self.truemirror, partial(self.truemirror.wait_until_ready, self.standby))

    # Faults

    def cut_link(self) -> None:
        progress("cutting the link between the sites")
        for link in self.east.links + self.west.links:
            link.is_up.clear()

    def restore_link(self) -> None:
        progress("restoring the link")
        for link in self.east.links + self.west.links:
            link.is_up.set()

    def destroy_active_site(self) -> None:
        """The link fails first, so the site certainly dies with records that the standby does not have."""
        self.cut_link()
        self.work()
        self.wait_for_all_applications()

        progress(f"killing all processes at {self.active.name}")
        for broker in self.active.brokers:
            self.active.kill(broker)
        for copier in self.copiers:
            copier.kill(self.active)
            copier.workload.crash()

    # The operator

    def look(self, moment: str) -> None:
        for copier, trial in self.trials.items():
            self.chapter.add_claim(moment, copier.name, trial.check(self.standby.as_admin, partial(copier.status, self.standby)))

    def switch(self) -> None:
        """The group moves with a backlog. At the end of its input, an offset that is too high would go unnoticed."""
        for workload in self.workloads:
            workload.stop_group()
        self.work(seconds=1)
        self.stop_applications()

        for copier in self.copiers:
            self.with_tool(copier, partial(self.move, copier, "switch", copier.switch))
        self.move_applications()

    def fail_over(self) -> None:
        self.look(f"{self.active.name} is down")
        for copier in self.copiers:
            self.with_tool(copier, partial(self.move, copier, "failover", copier.fail_over))
        self.move_applications()

    def move(self, copier: Copier, name: str, command: Callable[[Site], Claim]) -> None:
        claim = self.trials[copier].check_move(self.standby.as_admin, partial(command, self.standby))
        self.chapter.add_claim(f"{name} to {self.standby.name}", copier.name, claim)

    def move_applications(self) -> None:
        self.active, self.standby = self.standby, self.active
        self.check_bystander()
        self.start_applications()
        self.work(seconds=1)

    def bring_back_standby(self) -> None:
        """The applications are stopped. They work again while truemirror repairs the standby."""
        progress(f"restarting {self.standby.name}")
        for broker in self.standby.brokers:
            self.standby.restart(broker)
        self.restore_link()
        self.truemirror.start(self.standby)

        self.start_applications()
        self.wait_for_truemirror()
        if self.truemirror in self.trials:
            findings = self.truemirror.read_status(self.standby).findings
            assert "sync-failed" not in findings, f"{self.standby.name} is ready, but has the findings {findings}"
        self.look(f"{self.standby.name} is repaired")

    def recover_blocked_topics(self) -> None:
        """Runs `recover` for each topic for which `status` has a blocker."""
        def recover() -> None:
            for topic in self.truemirror.blocked_topics(self.standby):
                self.chapter.add_action(self.truemirror.name, self.truemirror.recover(self.standby, topic))

        self.with_tool(self.truemirror, recover)
        self.wait_for_truemirror()

    def replay(self, topics: list[str]) -> None:
        if self.truemirror not in self.trials:
            return

        self.stop_applications()
        self.chapter.add_action(self.truemirror.name, self.truemirror.replay(self.active, topics))
        self.start_applications()

    # The judge

    def check_bystander(self) -> None:
        self.bystander.check_and_work(site for site in (self.east, self.west) if site.is_up())

    def judge(self, title: str, source: SourceData) -> None:
        """Stops the applications, and counts on the cluster to which they have moved."""
        self.stop_applications()
        self.check_bystander()
        for copier in self.truemirror, self.mirrormaker:
            if trial := self.trials.get(copier):
                verdict = trial.verdict(self.active.as_admin, copier.promises(source))
                self.chapter.add_verdict(title, copier.name, replace(verdict, bystander_changes=self.bystander.foreign_changes))
            else:
                self.chapter.add_result_without_counts(title, copier.name, self.dropouts[copier])

    def go_on_without_mirrormaker(self) -> None:
        """For steps for which MirrorMaker 2 has no procedure."""
        self.drop(self.mirrormaker, "no procedure")
