"""Runs HAProxy and `truemirror follow` with the examples of deploy/follow, and decides which broker names they can resolve."""

import os
import re
import socket
from pathlib import Path

from processes import REPOSITORY, end, free_ports, start, wait_until
from sites import Site
from truemirror import Truemirror
from workload import TIMEOUT

EXAMPLES = REPOSITORY / "deploy/follow"


class SharedAddress:
    def __init__(self, truemirror: Truemirror, directory: Path) -> None:
        self.truemirror = truemirror
        self.sites = truemirror.east, truemirror.west
        self.directory = directory
        [self.port] = free_ports(1)

        self.hosts = directory / "hosts"
        self.map_file = directory / "kafka.map"
        self.config = directory / "haproxy.cfg"
        # The path of a socket is limited to about 100 bytes, so it is relative to the repository, where the programs run.
        self.socket = os.path.relpath(directory / "haproxy.sock", REPOSITORY)
        # Unlike a mount over /etc/hosts, nss_wrapper also works in an unprivileged container. It passes unknown names on to the
        # resolver, which sends no query if it has no attempts.
        self.with_hosts = ["env", "LD_PRELOAD=libnss_wrapper.so", f"NSS_WRAPPER_HOSTS={self.hosts}", "RES_OPTIONS=attempts:0"]

    def start(self) -> None:
        self.write_config()
        self.map_file.touch()
        self.resolve_only(*self.sites)

        self.start_haproxy(self.directory / "haproxy.log")
        self.start_follower(self.directory / "follow.log")
        wait_until("the first choice of a cluster", TIMEOUT, self.map_file.read_text, 0.2)

    def write_config(self) -> None:
        """Changes only the paths, the ports and the socket's owner of the example."""
        text = (EXAMPLES / "haproxy.cfg").read_text()
        for example, real in [
            ("0.0.0.0:9093", f"127.0.0.1:{self.port}"),
            ("/var/lib/truemirror-follow/kafka.map", str(self.map_file)),
            ("/run/haproxy/truemirror.sock user truemirror-follow", f"unix@{self.socket}"),
        ]:
            assert example in text, f"haproxy.cfg no longer has {example}"
            text = text.replace(example, real)

        ports = {site.name: site.cluster.tls_ports for site in self.sites}
        self.config.write_text(re.sub(r"(kafka-(\w+)-(\d)):9093", lambda found: f"{found[1]}:{ports[found[2]][int(found[3]) - 1]}", text))

    def resolve_only(self, *sites: Site) -> None:
        names = [f"kafka-{site.name}-{broker}" for site in sites for broker in site.brokers]
        self.hosts.write_text("".join(f"127.0.0.1 {name}\n" for name in names))

    def start_haproxy(self, log: Path) -> None:
        def is_listening() -> bool:
            assert self.haproxy.poll() is None, f"HAProxy does not start: {log.read_text()}"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        self.haproxy = start([*self.with_hosts, "haproxy", "-f", self.config], log)
        wait_until("HAProxy", TIMEOUT, is_listening, 0.1)

    def lose_names(self, remaining: Site) -> None:
        """The names of the other site stop resolving. HAProxy is restarted, because it would otherwise keep their addresses."""
        self.resolve_only(remaining)
        end(self.haproxy, 0)

        log = self.directory / "haproxy-without-names.log"
        self.start_haproxy(log)
        assert "could not resolve" in log.read_text(), f"HAProxy has resolved the names of the dead site: {log.read_text()}"

    def start_follower(self, log: Path) -> None:
        urls = [f"--url=http://127.0.0.1:{self.truemirror.hosts[site][0].http_port}" for site in self.sites]
        follow = [self.truemirror.program, "follow", *urls, "--state-file", self.directory / "follow.json"]
        command = [EXAMPLES / "point-haproxy", self.map_file, self.socket, *(site.name for site in self.sites)]
        self.follower = start([*self.with_hosts, *follow, "--", *command], log)

    def kill_follower(self) -> None:
        end(self.follower, 0)
