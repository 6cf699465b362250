"""A pair of clusters with authentication and ACLs, and a truemirror process at each site."""

import json
import signal
import struct
import subprocess
import time
from argparse import Namespace
from pathlib import Path

from clusters import Cluster
from link import Link
from loads import array
from processes import DEADLINE, REPOSITORY, checked, end, free_ports, start, wait_until
from protocol import Client, text

PASSWORD = "only-for-benchmarks"
LOGIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
LOGINS = f'{LOGIN_MODULE} user_truemirror="{PASSWORD}" user_application="{PASSWORD}";'
BROKER_LINES = f"""
sasl.enabled.mechanisms=PLAIN
listener.name.sasl.plain.sasl.jaas.config={LOGINS}
listener.name.link.plain.sasl.jaas.config={LOGINS}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""

# The numbers of Kafka's protocol.
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
LITERAL, PREFIXED = 3, 4
ALL, READ, WRITE = 2, 3, 4
DENY, ALLOW = 2, 3
ACLS_AT_ONCE = 5000


def acl(resource: int, name: str | None, user: str, operation: int = ALL, permission: int = ALLOW, pattern: int = LITERAL) -> bytes:
    """An ACL, or without a name the filter for all names."""
    encoded_name: bytes = struct.pack(">h", -1) if name is None else text(name)
    principal: bytes = text(f"User:{user}") + text("*")
    return bytes([resource]) + encoded_name + bytes([pattern]) + principal + bytes([operation, permission])


def create_acls(client: Client, acls: list[bytes]) -> None:
    for at in range(0, len(acls), ACLS_AT_ONCE):
        client.call(30, 1, array(acls[at:at + ACLS_AT_ONCE]))


class Site:
    def __init__(self, name: str, options: Namespace, kafka: Path, directory: Path) -> None:
        self.name, self.link = name, Link()
        links = [self.link] if options.brokers == 1 else []
        lines = f"{BROKER_LINES}default.replication.factor={options.brokers}\n"
        self.cluster = Cluster(name, options.brokers, kafka, directory, lines, links=links, heap=f"{options.heap}g", sasl=True)
        self.config, self.log = directory / f"{name}.toml", directory / f"{name}.log"
        self.listener_port, self.http_port = free_ports(2)
        self.process: subprocess.Popen[bytes] | None = None

    def admin(self) -> Client:
        return Client(self.cluster.ports[0])

    def application(self, port: int) -> Client:
        client = Client(port)
        client.call(17, 1, text("PLAIN"))
        login = f"\0application\0{PASSWORD}".encode()
        client.call(36, 0, struct.pack(">i", len(login)) + login)
        return client

    def signal(self, number: signal.Signals) -> None:
        """Hits the broker and truemirror alike, as the failure of a site does."""
        for process in *self.cluster.brokers, self.process:
            assert process
            process.send_signal(number)


class SecuredPair:
    """truemirror is an ordinary user of both clusters. East is active at first."""

    def __init__(self, options: Namespace, directory: Path, program: Path, is_distant: bool) -> None:
        kafka = Path(checked([REPOSITORY / "tests/kafka/fetch", options.kafka_version]).strip())
        self.directory, self.program = directory, program
        self.active, self.standby = self.sites = [Site(name, options, kafka, directory) for name in ("east", "west")]

        (directory / "login.properties").write_text(
            f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN_MODULE} username="truemirror" password="{PASSWORD}";\n')
        for site in self.sites:
            site.cluster.wait()
            resources = [(TOPIC, "*"), (TOPIC, "__mirror_state"), (GROUP, "*"), (TRANSACTIONAL_ID, "*"), (CLUSTER, "kafka-cluster")]
            create_acls(site.admin(), [acl(resource, name, "truemirror") for resource, name in resources])
            create_acls(site.admin(), [acl(TOPIC, "team-", "application", pattern=PREFIXED), acl(GROUP, "g", "application", pattern=PREFIXED)])
            self.configure(site, is_distant)

    def configure(self, site: Site, is_distant: bool) -> None:
        east, west = (other.link.port if is_distant and other is not site else other.cluster.sasl_ports[0] for other in self.sites)
        site.config.write_text(f"""
[destination]
name = "west"
bootstrap_servers = "127.0.0.1:{west}"
security.properties_file = "{self.directory}/login.properties"

[[mirror]]
name = "east-to-west"
source.name = "east"
source.bootstrap_servers = "127.0.0.1:{east}"
source.security.properties_file = "{self.directory}/login.properties"
topics.include = "team-.*"
acls.include = ["TOPIC", "GROUP", "TRANSACTIONAL_ID"]
# The default since 0.8.0.
policy.fence_standby = true

[site.{site.name}]
listener.bind = "127.0.0.1:{site.listener_port}"
http.bind = "127.0.0.1:{site.http_port}"
""")

    def run(self, program: Path) -> None:
        """Starts this version at both sites, in place of any other."""
        self.stop()
        self.program = program
        for site in self.sites:
            self.launch(site)

    def launch(self, site: Site) -> None:
        site.log = site.log.with_name(f"{site.name}-at-{time.strftime('%H%M%S')}.log")
        site.process = start([self.program, "run", "--config", site.config, "--site", site.name], site.log)

    def stop(self) -> None:
        for site in self.sites:
            if site.process:
                end(site.process, 15)

    def command(self, *words: str) -> list[str]:
        """A command line for the standby's site."""
        return [str(self.program), *words, "--config", str(self.standby.config)]

    def wait_until_ready(self) -> None:
        """Waits until a switch is ready, and the standby is fenced."""
        def is_ready() -> bool:
            status = subprocess.run(self.command("status", "--json"), capture_output=True, text=True, check=False)
            return status.returncode == 0 and not any(mirror["findings"] for mirror in json.loads(status.stdout)["mirrors"])
        wait_until(f"a ready standby on {self.standby.name} (see {self.standby.log})", DEADLINE, is_ready, 2)

    def swap_roles(self) -> None:
        self.active, self.standby = self.standby, self.active
