"""Real Kafka clusters on this machine, and the topic that a benchmark copies."""

import functools
import mmap
import os
import random
import shutil
import string
import struct
import time

from processes import DEADLINE, HERE, REPOSITORY, checked, cpu_seconds, end, free_ports, say, start, wait_until
from protocol import Client
from resident import Resident

TOPIC = "bench"
LOG4J = REPOSITORY / "tests/kafka/log4j.properties"
BASE64 = string.ascii_letters + string.digits
KAFKA_JVM = ["-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:-UsePerfData",
             "-Djava.rmi.server.hostname=127.0.0.1",
             f"-Dlog4j.configuration=file:{LOG4J}"]


class Topic:
    """What the source's log segments hold: counted from their batch headers."""

    def __init__(self, cluster):
        self.bytes = self.batches = self.records = 0
        for segment in sorted((cluster.directory / "data-1").glob(f"{TOPIC}-*/*.log")):
            if segment.stat().st_size == 0:
                continue
            with segment.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
                at = 0
                while at + 61 <= len(data):
                    length = struct.unpack_from(">i", data, at + 8)[0]
                    if length <= 0:
                        break
                    self.records += struct.unpack_from(">i", data, at + 57)[0]
                    self.batches += 1
                    self.bytes += length + 12
                    at += length + 12


class Cluster:
    """Brokers in KRaft mode on free ports of 127.0.0.1; the first one is also the controller."""

    def __init__(self, name, brokers, kafka, directory, more="", certificate=None, links=(), heap="1g", followers=None,
                 sasl=False, jvm=KAFKA_JVM, disks=1):
        self.name, self.directory = name, directory / name
        self.followers = followers
        follower_links = followers.links if followers else []
        self.class_path = (kafka / "classpath").read_text()
        self.tls_ports = free_ports(brokers) if certificate else []
        self.sasl_ports = free_ports(brokers) if sasl else []
        link_protocol = "SASL_PLAINTEXT" if sasl else "PLAINTEXT"
        self.ports = free_ports(brokers + 2)
        self.takeover_port = self.ports.pop()
        controller = self.controller_port = self.ports.pop()
        cluster_id = uuid()
        self.brokers, self.commands, self.log_dirs = [], [], []
        for node, port in enumerate(self.ports, 1):
            data = self.directory / f"data-{node}"
            shutil.copytree(kafka / "template", data)
            log_dirs = [data, *(self.directory / f"data-{node}-disk-{disk}" for disk in range(2, disks + 1))]
            self.log_dirs.append(log_dirs)
            for log_dir in log_dirs:
                log_dir.mkdir(exist_ok=True)
                (log_dir / "meta.properties").write_text(
                    f"version=1\ncluster.id={cluster_id}\nnode.id={node}\ndirectory.id={uuid()}\n")
            listeners = f"PLAINTEXT://127.0.0.1:{port}" + (f",CONTROLLER://127.0.0.1:{controller}" if node == 1 else "")
            if certificate:
                listeners += f",TLS://127.0.0.1:{self.tls_ports[node - 1]}"
            if sasl:
                listeners += f",SASL://127.0.0.1:{self.sasl_ports[node - 1]}"
            advertised = listeners
            for listener, its_links in ("LINK", links), ("FOLLOWERS", follower_links):
                if its_links:
                    listeners += f",{listener}://127.0.0.1:{its_links[node - 1].broker_port}"
                    advertised += f",{listener}://127.0.0.1:{its_links[node - 1].port}"
            properties = self.directory / f"{node}.properties"
            # Apart from names and ports these are Kafka's defaults, but for what one broker cannot have, and for deleted
            # topics, which must not hold the page cache of the next copy.
            properties.write_text(f"""
node.id={node}
process.roles={"broker,controller" if node == 1 else "broker"}
controller.quorum.voters=1@127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners={listeners}
advertised.listeners={advertised}
inter.broker.listener.name={"FOLLOWERS" if follower_links else "PLAINTEXT"}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,LINK:{link_protocol},SASL:SASL_PLAINTEXT,FOLLOWERS:PLAINTEXT,TLS:SSL,CONTROLLER:PLAINTEXT
log.dirs={",".join(map(str, log_dirs))}
auto.create.topics.enable=false
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=1000
{secured(certificate)}{more}""")
            command = ["java", f"-Xms{heap}", f"-Xmx{heap}", *jvm, "-cp", self.class_path, "kafka.Kafka", properties]
            self.commands.append(command)
            self.brokers.append(start(command, self.directory / f"{node}.log"))

    @property
    def servers(self):
        return ",".join(f"127.0.0.1:{port}" for port in self.ports)

    @property
    def tls_servers(self):
        return ",".join(f"127.0.0.1:{port}" for port in self.tls_ports)

    def takeover_table(self):
        """The lines of truemirror.toml that let truemirror join these brokers."""
        link = self.followers and self.followers.takeover_link
        bound, advertised = (link.broker_port, link.port) if link else (self.takeover_port, self.takeover_port)
        return f"""[destination.takeover]
controllers = ["127.0.0.1:{self.controller_port}"]
broker_id = 900
bind = "127.0.0.1:{bound}"
advertised = "127.0.0.1:{advertised}"
"""

    def wait(self):
        def ready():
            for process in self.brokers:
                assert process.poll() is None, f"a broker of {self.name} ended; see {self.directory}"
            try:
                return len(Client(self.ports[-1]).metadata(None)[0]) == len(self.ports)
            except OSError:
                return False
        wait_until(f"cluster {self.name}", DEADLINE, ready, 0.2)

    def stop(self):
        for process in reversed(self.brokers):
            end(process, DEADLINE)

    def start_again(self):
        self.brokers = [start(command, self.directory / f"{node}-again.log") for node, command in enumerate(self.commands, 1)]
        self.wait()

    def create_topic(self, name, partitions, replication_factor, configs=()):
        Client(self.ports[0]).create_topic(name, partitions, replication_factor, configs)

        def ready():
            for port in self.ports:
                _, leaders = Client(port).metadata(name)
                if len(leaders) != partitions or any(leader < 0 for leader in leaders.values()):
                    return False
            return True
        wait_until(f"topic {name}", DEADLINE, ready, 0.02)
        ends = self.ends(partitions, name)
        wait_until(f"logs of {name}", DEADLINE, lambda: min(ends.look().values()) >= 0, 0.02)

    def delete_topic(self, name):
        Client(self.ports[0]).delete_topic(name)
        wait_until("deleted topic", 60, lambda: all(not Client(port).metadata(name)[1] for port in self.ports), 0.1)
        # Its files go later; the next copy begins when the disk is quiet.
        files = [self.directory / f"data-{node}" for node in range(1, len(self.ports) + 1)]
        wait_until("deleted files", 60, lambda: not any(list(path.glob(f"{name}-*")) for path in files), 0.2)
        os.sync()

    def ends(self, partitions, topic=TOPIC):
        return Ends(self, topic, partitions)

    def leader(self, topic):
        """The port of the broker that leads partition 0."""
        brokers, leaders = Client(self.ports[0]).metadata(topic)
        return brokers[leaders[0]]

    def digest(self, pattern):
        """Checksums of all records of some topics, as Kafka's own consumer reads them."""
        return self.clients().call("digest", self.servers, pattern)

    def clients(self):
        return clients(self.class_path, self.directory.parent)

    def cpu(self):
        return sum(cpu_seconds(process.pid) for process in self.brokers)


@functools.cache
def clients(class_path, directory):
    """Kafka's producer and consumer, for the clusters of a directory."""
    return Resident(["java", "-Xmx1g", *KAFKA_JVM, "-cp", class_path, HERE / "Clients.java"], directory / "clients.log")


def make_certificate(directory, name=None):
    """A certificate for 127.0.0.1, and for a host name, that vouches for itself, and the same with its key as Kafka wants it."""
    key, certificate, store = (directory / name for name in ("tls.key", "tls.crt", "tls.pem"))
    checked(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2",
             "-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1" + (f",DNS:{name}" if name else ""),
             "-addext", "basicConstraints=critical,CA:FALSE",
             "-keyout", key, "-out", certificate])
    store.write_text(key.read_text() + certificate.read_text())
    return store


def secured(certificate):
    """The lines of a broker that speaks TLS beside plain connections."""
    if not certificate:
        return ""
    return f"""listener.name.tls.ssl.keystore.type=PEM
listener.name.tls.ssl.keystore.location={certificate}
"""


class Ends:
    """Looks at the high watermarks of a topic, by connections that stay open."""

    def __init__(self, cluster, topic, partitions):
        brokers, leaders = Client(cluster.ports[0]).metadata(topic)
        assert len(leaders) == partitions, f"{topic} has {len(leaders)} partitions"
        self.topic, self.parts = topic, []
        for broker, port in brokers.items():
            led = [partition for partition, leader in leaders.items() if leader == broker]
            if led:
                self.parts.append((Client(port), led))

    def look(self, timestamp=-1):
        ends = {}
        for client, partitions in self.parts:
            ends.update(client.high_watermarks(self.topic, partitions, timestamp))
        return ends

    def drop_complete(self, wanted):
        """True if all partitions have reached their `wanted` ends. Asks about few at a time, and never again about a complete partition:
        a question about thousands would delay the broker's other clients."""
        for client, partitions in self.parts:
            while asked := partitions[:50]:
                ends = client.high_watermarks(self.topic, asked)
                partitions[:50] = behind = [partition for partition in asked if ends[partition] < wanted[partition]]
                if behind:
                    return False
        return True


class MovingEnd:
    """Like Ends, for a single partition whose leader changes. No broker leads it during a takeover, so the last known end counts."""

    def __init__(self, cluster, topic):
        self.topic, self.end = topic, 0
        self.clients = [Client(port) for port in cluster.ports]

    def look(self):
        for client in self.clients:
            self.end = max(self.end, client.high_watermarks(self.topic, [0])[0])
        return {0: self.end}


def produce(options, source):
    """Appends text to the source topic."""
    count, before, begin = options.size // options.record_bytes, Topic(source).records, time.monotonic()
    wanted = before + count
    # With the number of records as the seed, no text repeats that the topic already has.
    source.clients().call("produce", source.servers, TOPIC, count, options.record_bytes, options.batch_bytes, options.codec, before)
    topic = Topic(source)
    assert topic.records == wanted, f"produced {wanted} records, the source holds {topic.records}"
    say(f"produced in {time.monotonic() - begin:.0f} s")
    return topic


def uuid():
    """In Kafka's spelling: 22 characters for 16 bytes, so the last one has four zero bits."""
    return "".join(random.choices(BASE64, k=21)) + random.choice("AQgw")
