"""A Kafka cluster with authentication and ACLs, which the other site reaches through a link that can be cut."""

import time
from collections.abc import Iterable
from pathlib import Path

import jvm
from clusters import Cluster
from link import Link
from processes import end, start, wait_until
from protocol import Client
from resident import Resident
from workload import TIMEOUT

PASSWORD = "only-for-tests"
LOGIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
USERS = ("admin", "application", "truemirror", "mirrormaker")
ROUND_TRIP_SECONDS = 0.02

# Real clusters never have the same defaults.
TOPIC_DEFAULTS = {
    "east": """
log.retention.hours=168
""",
    "west": """
log.retention.minutes=1440
message.max.bytes=800000
log.message.timestamp.type=LogAppendTime
compression.type=lz4
num.partitions=3
auto.create.topics.enable=true
""",
}


class Site:
    def __init__(self, name: str, brokers: int, kafka: Path, clients: Resident, directory: Path, keystore: Path | None = None,
                 disks: int = 1) -> None:
        """With a keystore, the brokers also have a listener with TLS and authentication."""
        self.name = name
        self.clients = clients
        self.brokers = range(1, brokers + 1)
        self.links = [Link(ROUND_TRIP_SECONDS) for _ in self.brokers]
        self.cluster = Cluster(name, brokers, kafka, directory, broker_settings(brokers) + TOPIC_DEFAULTS[name], keystore, self.links,
                               heap="384m", sasl=True, jvm=[*jvm.OPTIONS, f"-XX:SharedArchiveFile={kafka}/broker.jsa"], disks=disks)

        self.local_servers = addresses(self.cluster.sasl_ports)
        self.remote_servers = addresses(link.port for link in self.links)

        self.as_admin = directory / f"{name}-admin.properties"
        self.as_admin.write_text(f"bootstrap.servers={self.cluster.servers}\n")
        self.as_application = directory / f"{name}-application.properties"
        self.as_application.write_text(f"bootstrap.servers={self.local_servers}\n{credentials('application')}")

    def admin(self, command: str, topic: str, *arguments: object) -> None:
        self.clients.call("admin", self.as_admin, command, topic, *arguments)

    def change_acls(self, *arguments: str) -> None:
        self.clients.call("kafka-acls.sh", "--bootstrap-server", self.cluster.servers, *arguments)

    def allow_applications(self, prefix: str) -> None:
        acl = ["--add", "--allow-principal", "User:application", "--resource-pattern-type", "prefixed", "--topic", prefix]
        self.change_acls(*acl, "--operation", "Read", "--group", prefix)
        self.change_acls(*acl, "--operation", "Write", "--transactional-id", prefix)

    def is_up(self) -> bool:
        return any(broker.poll() is None for broker in self.cluster.brokers)

    def leaders(self, topic: str) -> dict[int, int]:
        """The broker that leads each partition, or -1."""
        return dict(Client(self.cluster.ports[0]).metadata(topic)[1])

    def fail_last_disk(self, broker: int, topics: list[str]) -> list[str]:
        """Puts a file in place of a log directory, and waits until its replicas of these topics are out of sync. Returns their topics."""
        disk = self.cluster.log_dirs[broker - 1][-1]
        replicas = [(topic, index) for topic in topics for index in self.leaders(topic) if (disk / f"{topic}-{index}").exists()]
        disk.rename(disk.with_name(f"{disk.name}-failed"))
        disk.touch()

        def are_out_of_sync() -> bool:
            client = Client(self.cluster.ports[0])
            return all(broker not in client.metadata_with_isr(topic)[2][index] for topic, index in replicas)
        wait_until(f"the failure of a disk of broker {broker} of {self.name}", TIMEOUT, are_out_of_sync, 0.5)
        return [topic for topic, _ in replicas]

    def kill(self, broker: int) -> None:
        end(self.cluster.brokers[broker - 1], 0)

    def shut_down(self, broker: int) -> None:
        end(self.cluster.brokers[broker - 1], TIMEOUT)

    def restart(self, broker: int) -> None:
        log = self.cluster.directory / f"{broker}-at-{time.strftime('%H%M%S')}.log"
        self.cluster.brokers[broker - 1] = start(self.cluster.commands[broker - 1], log)

        def is_serving() -> bool:
            try:
                return broker in Client(self.cluster.ports[broker - 1]).metadata(None)[0]
            except OSError:
                return False
        wait_until(f"broker {broker} of {self.name}", TIMEOUT, is_serving, 0.2)


def addresses(ports: Iterable[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


def credentials(user: str) -> str:
    return f"""security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config={LOGIN_MODULE} username="{user}" password="{PASSWORD}";
"""


def broker_settings(brokers: int) -> str:
    users = " ".join(f'user_{user}="{PASSWORD}"' for user in USERS)
    return f"""
sasl.enabled.mechanisms=PLAIN
listener.name.sasl.plain.sasl.jaas.config={LOGIN_MODULE} {users};
listener.name.link.plain.sasl.jaas.config={LOGIN_MODULE} {users};
listener.name.tls.plain.sasl.jaas.config={LOGIN_MODULE} {users};
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LINK:SASL_PLAINTEXT,SASL:SASL_PLAINTEXT,TLS:SASL_SSL
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
# The brokers and the judge use the listener without authentication.
super.users=User:ANONYMOUS;User:admin;User:mirrormaker

default.replication.factor={brokers}
offsets.topic.replication.factor={brokers}
transaction.state.log.replication.factor={brokers}
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3

# Retention and compaction must take effect within a scenario.
log.initial.task.delay.ms=0
log.retention.check.interval.ms=1000
log.cleaner.backoff.ms=2000
log.cleaner.dedupe.buffer.size=4194304
"""
