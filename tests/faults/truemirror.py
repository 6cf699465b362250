"""Operates a truemirror pair as the runbook describes it, through its commands and metrics."""

import http.client
import json
import re
import shlex
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from copier import Copier
from processes import free_ports, start
from sites import Site, credentials
from verdicts import Claim, Promises, SourceData, StatedLoss, promises_of_truemirror
from workload import TIMEOUT, Workload, wait_for_tool


@dataclass(frozen=True)
class Host:
    config: Path
    http_port: int


@dataclass(frozen=True)
class Status:
    exit_code: int
    is_ready: bool
    findings: list[str]
    blocked_topics: list[str]
    loss: StatedLoss


class Truemirror(Copier):
    name = "truemirror"

    def __init__(self, program: Path, workload: Workload, east: Site, west: Site, directory: Path, settings: str = "") -> None:
        """`settings` are further lines of the mirror's section."""
        super().__init__(workload)
        self.settings = settings
        self.program = program
        self.east, self.west = east, west
        self.directory = directory
        self.has_failed_over = False
        self.replayed = 0
        # The records that the active cluster has from an unacknowledged attempt of their producer.
        self.resent = 0

        for user in "truemirror", "admin":
            (directory / f"{user}.properties").write_text(credentials(user))
        # The second host at west is for the process that replaces a frozen one.
        self.hosts = {east: [self.configure(east, 1)], west: [self.configure(west, 1), self.configure(west, 2)]}

    def configure(self, site: Site, number: int) -> Host:
        """Apart from names, addresses and the keep_deleted that `init` writes, all settings are the defaults of a pair."""
        def servers(cluster: Site) -> str:
            return cluster.local_servers if cluster is site else cluster.remote_servers

        listener_port, http_port = free_ports(2)
        config = self.directory / f"truemirror-{site.name}-{number}.toml"
        config.write_text(f"""
[destination]
name = "west"
bootstrap_servers = "{servers(self.west)}"
security.properties_file = "{self.directory}/truemirror.properties"

[[mirror]]
name = "east-to-west"
source.name = "east"
source.bootstrap_servers = "{servers(self.east)}"
source.security.properties_file = "{self.directory}/truemirror.properties"
topics.include = "{self.workload.topic_pattern}"
groups.include = "{self.workload.group_pattern}"
policy.keep_deleted = "7d"
{self.settings}
[site.{site.name}]
group.member_id = "host-{number}"
listener.bind = "127.0.0.1:{listener_port}"
http.bind = "127.0.0.1:{http_port}"
""")
        return Host(config, http_port)

    def grant_permissions(self, site: Site) -> None:
        script = self.command(site, "check", "--grants", "--side", site.name, "--admin-config", str(self.directory / "admin.properties"))
        for line in script.stdout.splitlines():
            if words := shlex.split(line, comments=True):
                site.clients.call(*words)

    def launch(self, site: Site) -> subprocess.Popen[bytes]:
        config = self.hosts[site][len(self.processes[site])].config
        log = config.with_name(f"{config.stem}-at-{time.strftime('%H%M%S')}.log")
        process: subprocess.Popen[bytes] = start([self.program, "run", "--config", config, "--site", site.name], log)
        return process

    def status(self, standby: Site) -> Claim:
        status = self.read_status(standby)
        findings = f" ({', '.join(f'`{code}`' for code in status.findings)})" if status.findings else ""
        return Claim(f"`status` exits with {status.exit_code}{findings}", status.loss)

    def switch(self, standby: Site) -> Claim:
        self.wait_until_ready(standby)
        gap = self.gap_offsets(standby)
        self.command(standby, "switch", "--to", standby.name, "--yes")
        return Claim("`switch` exits with 0", StatedLoss(records=gap, seconds=None))

    def fail_over(self, standby: Site) -> Claim:
        result = self.command(standby, "failover", "--to", standby.name, "--yes", "--json", exit_codes=(0, 5))
        self.has_failed_over = True
        return Claim(f"`failover` exits with {result.returncode}", stated_loss(json.loads(result.stdout)["loss"]))

    def recover(self, standby: Site, topic: str) -> Claim:
        self.command(standby, "recover", "--topics", topic, "--yes")
        return Claim("`recover` exits with 0")

    def replay(self, site: Site, topics: list[str]) -> Claim:
        result = self.command(site, "replay", "--topics", ",".join(topics), "--yes", "--json")
        sent = sum(rescue_topic["sent"] for rescue_topic in json.loads(result.stdout)["rescue_topics"])
        self.replayed += sent
        return Claim(f"`replay` exits with 0 and has sent {sent:,} records")

    def promises(self, source: SourceData) -> Promises:
        return promises_of_truemirror(source, self.has_failed_over, self.replayed, self.resent)

    def wait_until_ready(self, standby: Site) -> None:
        wait_for_tool(f"a ready standby on {standby.name}", lambda: self.read_status(standby).is_ready, 1)

    def wait_for_finding(self, standby: Site, code: str) -> None:
        wait_for_tool(f"the finding {code}", lambda: code in self.read_status(standby).findings, 1)

    def blocked_topics(self, standby: Site) -> list[str]:
        """Waits until the standby is ready, or needs an operator for these topics."""
        def is_settled() -> bool:
            statuses.append(self.read_status(standby))
            return statuses[-1].is_ready or bool(statuses[-1].blocked_topics)

        statuses: list[Status] = []
        wait_for_tool(f"a ready standby on {standby.name}", is_settled, 1)
        return statuses[-1].blocked_topics

    def read_status(self, standby: Site) -> Status:
        result = self.command(standby, "status", "--json", exit_codes=(0, 1, 4))
        status = json.loads(result.stdout)
        details = [finding for mirror in status["mirrors"] for finding in mirror["findings"]]
        findings = sorted({finding["code"] for finding in details})
        blocked_topics = sorted({topic for finding in details if finding["severity"] == "obstacle" for topic in finding["topics"]})
        loss = next(stated_loss(mirror["loss"]) for mirror in status["mirrors"] if mirror["destination"]["name"] == standby.name)

        # The loss of a failover leaves out the records that the source does not have either. A metric counts those.
        if "records-missing" in findings and loss.records is not None:
            loss = StatedLoss(loss.records + self.gap_offsets(standby), seconds=None)
        return Status(result.returncode, status["ready"], findings, blocked_topics, loss)

    def gap_offsets(self, standby: Site) -> int:
        connection = http.client.HTTPConnection("127.0.0.1", self.hosts[standby][0].http_port, timeout=TIMEOUT)
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()
        connection.close()
        return sum(map(int, re.findall(r"^truemirror_gap_offsets_total\S* (\d+)", metrics, re.MULTILINE)))

    def command(self, site: Site, *words: str, exit_codes: tuple[int, ...] = (0,)) -> subprocess.CompletedProcess[str]:
        """Runs a command on the first host of a site. A scenario cannot go on after another exit code."""
        result = subprocess.run([self.program, *words, "--config", self.hosts[site][0].config, "--site", site.name],
                                stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * TIMEOUT, check=False)

        transcript = f"truemirror {shlex.join(words)} at {site.name} exited with {result.returncode}\n{result.stdout}{result.stderr}"
        with (self.directory / "truemirror-commands.log").open("a") as log:
            print(time.strftime("%H:%M:%S"), transcript, file=log)
        assert result.returncode in exit_codes, transcript
        return result


def stated_loss(loss: dict[str, Any]) -> StatedLoss:
    return StatedLoss(loss["most_records"], loss["most_seconds"])
