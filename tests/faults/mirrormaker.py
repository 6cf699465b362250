"""Operates MirrorMaker 2, which copies from east to west."""

import time
from pathlib import Path
from subprocess import Popen

from copier import Copier
from jvm import JavaProgram
from processes import free_ports
from resident import Resident
from sites import Site, credentials
from verdicts import Claim, Promises, SourceData, promises_of_mirrormaker
from workload import PARTITIONS, Workload, wait_for_tool

# Several rounds of checkpoints and of the sync of group offsets fit into this time.
QUIET_SECONDS = 6


class MirrorMaker(Copier):
    name = "MirrorMaker 2"

    def __init__(self, program: JavaProgram, workload: Workload, source: Site, directory: Path) -> None:
        super().__init__(workload)
        self.program = program
        self.source = source
        self.directory = directory
        self.workers: list[Resident] = []

    def launch(self, site: Site) -> Popen[bytes]:
        config = self.directory / f"mm2-{len(self.workers) + 1}.properties"
        config.write_text(f"""{Path(__file__).with_name("mm2.properties").read_text()}
east.bootstrap.servers = {self.source.remote_servers}
west.bootstrap.servers = {site.local_servers}
listeners = http://127.0.0.1:{free_ports(1)[0]}
topics = {self.workload.topic_pattern}
groups = {self.workload.group_pattern}
{credentials("mirrormaker")}""")

        worker = self.program.start(config.with_suffix(".log"), log_level="INFO")
        worker.call("start", config)
        self.workers.append(worker)
        process: Popen[bytes] = worker.process
        return process

    def status(self, standby: Site) -> Claim:
        if not self.processes[standby]:
            return Claim("no metrics without a process")

        tasks = self.metric("kafka.connect:type=connector-task-metrics,*", "status")
        lags = self.metric(f"kafka.consumer:type=consumer-fetch-manager-metrics,topic={self.workload.prefix}*,partition=*,*", "records-lag")
        lag = f"{sum(map(float, lags)):,.0f}" if lags else "absent"
        return Claim(f"{tasks.count('running')} of {len(tasks)} tasks running; `records-lag` {lag}")

    def switch(self, standby: Site) -> Claim:
        self.workload.wait_for_copy(standby.as_admin)
        return self.fail_over(standby)

    def fail_over(self, standby: Site) -> Claim:
        self.wait_until_quiet(standby)
        claim = self.status(standby)

        # The process has nothing left to write, so no transaction stays open.
        self.kill(standby)
        return claim

    def promises(self, source: SourceData) -> Promises:
        return promises_of_mirrormaker(source)

    def wait_until_quiet(self, standby: Site) -> None:
        """MirrorMaker 2 does not say when it is done, so this waits until neither records nor group offsets change."""
        first_seen: dict[object, float] = {}

        def is_quiet() -> bool:
            ends = [standby.cluster.ends(PARTITIONS, topic).look() for topic in self.workload.topics]
            state = tuple(frozenset(offsets.items()) for offsets in [*ends, self.workload.group_offsets(standby.as_admin)])
            now = time.monotonic()
            return now - first_seen.setdefault(state, now) >= QUIET_SECONDS
        wait_for_tool("its last writes", is_quiet, 0.5)

    def metric(self, pattern: str, attribute: str) -> list[str]:
        running = [worker for worker in self.workers if worker.process.poll() is None]
        return [value for worker in running for value in worker.call("metric", pattern, attribute).splitlines()]
