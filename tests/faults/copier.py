"""What a scenario can do with either tool."""

import abc
import signal
from subprocess import Popen

from processes import end
from sites import Site
from verdicts import Claim, Promises, SourceData
from workload import Workload


class Copier(abc.ABC):
    name: str

    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        # The running processes at each site, oldest first.
        self.processes: dict[Site, list[Popen[bytes]]] = {}

    def start(self, site: Site) -> None:
        self.processes.setdefault(site, []).append(self.launch(site))

    def kill(self, site: Site) -> None:
        """Kills the newest process at a site, if there is one."""
        if self.processes.get(site):
            end(self.processes[site].pop(), 0)

    def freeze(self, site: Site) -> None:
        self.processes[site][0].send_signal(signal.SIGSTOP)

    def thaw(self, site: Site) -> None:
        self.processes[site][0].send_signal(signal.SIGCONT)

    @abc.abstractmethod
    def launch(self, site: Site) -> Popen[bytes]:
        """Starts one more process that copies to this site."""

    @abc.abstractmethod
    def status(self, standby: Site) -> Claim:
        """What an operator sees now."""

    @abc.abstractmethod
    def switch(self, standby: Site) -> Claim:
        """Prepares the standby for the applications, which are stopped, while both clusters work."""

    @abc.abstractmethod
    def fail_over(self, standby: Site) -> Claim:
        """Prepares the standby for the applications while the active cluster is down."""

    @abc.abstractmethod
    def promises(self, source: SourceData) -> Promises:
        """What the tool's documentation promises after the steps so far."""
