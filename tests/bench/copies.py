"""Two clusters, and measured copies from the first to the second."""

import dataclasses
import json
import os
import re
import statistics
import time
from pathlib import Path

import memory
from clusters import KAFKA_JVM, TOPIC, Cluster, make_certificate, produce
from processes import (DEADLINE, HERE, REPOSITORY, build, checked, cpu_seconds, end, free_ports, memory_mib, say, start,
                       wait_until)

# Values of mirror.fill.method.
METHODS = ["takeover", "append"]
OURS = ["truemirror", "full-speed", "tls", *METHODS]


@dataclasses.dataclass
class Result:
    """Rates are in MB/s, CPU times in s/GB, memory in MiB."""

    rate: float
    cpu: float
    source_cpu: float
    destination_cpu: float
    peak: float
    wait: float
    first_at: float
    last_at: float

    HEAD = f"{'':<22}{'MB/s':>8}   CPU s/GB: copier  source  destination  idle or others   peak MiB   first record"

    def line(self, name):
        rest = os.cpu_count() * 1000 / self.rate - self.cpu - self.source_cpu - self.destination_cpu
        return (f"{name:<22}{self.rate:8.1f}{self.cpu:19.2f}{self.source_cpu:8.2f}{self.destination_cpu:13.2f}{rest:16.2f}"
                f"{self.peak:11.0f}{self.wait:13.1f} s")

    @staticmethod
    def median(results):
        return Result(*map(statistics.median, zip(*map(dataclasses.astuple, results))))


class Pair:
    """A source and a destination."""

    def __init__(self, options, directory, link=None, source_brokers=1, fills=1, source_lines=""):
        self.options, self.directory, self.started, self.checked = options, directory, 0, set()
        kafka = Path(checked([REPOSITORY / "tests/kafka/fetch", options.kafka_version]).strip())
        self.programs = build(options)
        self.programs.update(dict.fromkeys(OURS, self.programs["truemirror"]))
        say(f"Kafka {options.kafka_version}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
        heap = f"{options.heap}g"
        # MirrorMaker 2 and the other clients get 3 GiB.
        java_bytes = (options.heap * (source_brokers + options.brokers) + 3) << 30
        self.memory = memory.keep(fills * options.size * (1 + options.brokers) + java_bytes)
        certificate = make_certificate(directory) if "tls" in options.only else None
        self.source = Cluster("source", source_brokers, kafka, directory, source_lines, certificate=certificate, link=link, heap=heap)
        self.destination = Cluster("destination", options.brokers, kafka, directory, certificate=certificate, heap=heap)
        self.source_servers = f"127.0.0.1:{link.port}" if link else self.source.servers
        self.listener_port, self.http_port, self.takeover_port = free_ports(3)
        self.source.wait()
        self.destination.wait()

    def fill(self):
        """Writes the source topic. Two first copies let the brokers compile their code."""
        options = self.options
        self.source.create_topic(TOPIC, options.partitions, 1)
        topic = self.topic = produce(options, self.source, self.directory)
        say(f"source: {topic.bytes / 1e6:.0f} MB in batches of {topic.bytes / topic.batches:.0f} bytes, {options.partitions} "
            f"partitions, codec {options.codec}; destination: {options.brokers} brokers, acks={options.acks}")
        self.digest = self.source.digest(TOPIC)
        self.copy("limit")
        self.copy("truemirror", "warm-up")

    def copy(self, name, case=None):
        """Copies the source topic into a new topic. Kafka's consumer checks truemirror's first copy of each case."""
        self.destination.create_topic(TOPIC, self.options.partitions, self.options.brokers)
        result = self.catch_up(name)
        if name in OURS and (name, case) not in self.checked:
            self.checked.add((name, case))
            assert self.digest and self.destination.digest(TOPIC) == self.digest, f"{name}: the copy differs from the source"
        self.destination.delete_topic(TOPIC)
        return result

    def catch_up(self, name, mirror=None):
        """Runs a copier until the destination topic has all records."""
        source, destination, partitions = self.source, self.destination, self.options.partitions
        wanted = source.ends(partitions).look()
        total = sum(wanted.values())
        ends = destination.ends(partitions)
        copied = sum(ends.look().values())
        process, log = self.start(name, TOPIC, mirror)
        begin = time.monotonic()

        def cpu():
            return cpu_seconds(process.pid), source.cpu(), destination.cpu()

        def is_running():
            assert process.poll() is None, f"{name} ended before the end of its copy; see {log}"
            return True
        first_seen = copied + wait_until(f"the first record of {name} (see {log})", DEADLINE,
                                         lambda: is_running() and sum(ends.look().values()) - copied, max(0.02, partitions / 4000))
        first_at, first_cpu = time.monotonic(), cpu()
        wait_until(f"the copy of {name} (see {log})", int(DEADLINE - (first_at - begin)),
                   lambda: is_running() and ends.drop_complete(wanted), 0.02)
        now, last_cpu, peak = time.monotonic(), cpu(), memory_mib(process.pid)
        assert first_seen < total, f"{name} was too quick to be measured; raise --size"
        end(process, 15)
        found = destination.ends(partitions).look()
        assert found == wanted, f"{name}: the destination ends at {found}, the source at {wanted}"
        # The records of the first look came before the clock was started.
        gigabytes = self.topic.bytes * (total - first_seen) / total / 1e9
        used = ((last - before) / gigabytes for before, last in zip(first_cpu, last_cpu))
        return Result(gigabytes * 1e3 / (now - first_at), *used, peak, first_at - begin, first_at, now)

    def start(self, name, topics, mirror=None):
        """Starts a copier for this mirror, or for a new mirror. Returns its process and its log."""
        self.started += 1
        self.mirror = mirror or f"{name}{self.started}"
        if name == "limit":
            command = [self.programs[name], self.source_servers, self.destination.servers, topics, self.options.acks]
        elif name == "mm2":
            # The heap is that of Connect's start script.
            command = ["java", "-Xms256m", "-Xmx2g", *KAFKA_JVM, "-cp", self.programs[name],
                       "org.apache.kafka.connect.mirror.MirrorMaker", self.configure_mm2(topics)]
        else:
            command = [self.programs[name], "run", "--config", self.configure_truemirror(name, topics)]
        log = self.directory / f"{self.mirror}.log"
        return start(command, log, name == "limit"), log

    def configure_truemirror(self, name, topics):
        tls = name == "tls"
        options, config = self.options, self.directory / f"{self.mirror}.toml"
        source = self.source.tls_servers if tls else self.source_servers
        destination = self.destination.tls_servers if tls else self.destination.servers
        security = f'protocol = "SSL"\nca_file = "{self.directory / "tls.crt"}"' if tls else ""
        fill = f'[mirror.fill]\nmethod = "{name}"' if name in METHODS else ""
        takeover = f"""[destination.takeover]
controllers = ["127.0.0.1:{self.destination.controller_port}"]
broker_id = 900
bind = "127.0.0.1:{self.takeover_port}"
"""
        config.write_text(f"""
[destination]
bootstrap_servers = {json.dumps(destination.split(","))}
[destination.security]
{security}
{takeover if name == "takeover" else ""}
[state]
topic = "__mirror_state_{self.mirror}"
partitions = 1
[group]
id = "{self.mirror}"
[listener]
bind = "127.0.0.1:{self.listener_port}"
[http]
bind = "127.0.0.1:{self.http_port}"
[[mirror]]
name = "{self.mirror}"
[mirror.source]
bootstrap_servers = {json.dumps(source.split(","))}
[mirror.source.security]
{security}
[mirror.topics]
include = ["{topics}"]
{f"replication_factor = {options.brokers}" if options.profile == "old" else ""}
{fill}
[mirror.append]
acks = {'"all"' if options.acks == "all" else 1}
{"back_off = false" if name == "full-speed" else ""}
{Path(options.truemirror_config).read_text() if options.truemirror_config else ""}""")
        return config

    def configure_mm2(self, topics):
        options, config = self.options, self.directory / f"{self.mirror}.properties"
        words = {"source": self.mirror, "source_servers": self.source_servers, "destination_servers": self.destination.servers,
                 "topic": topics, "tasks": options.mm2_tasks, "codec": options.codec,
                 "acks": options.acks, "idempotence": "true" if options.acks == "all" else "false",
                 "replication_factor": options.brokers}
        config.write_text(re.sub(r"\{(\w+)\}", lambda found: str(words[found[1]]), (HERE / "mm2.properties").read_text()))
        return config

    def expect_equal(self, topics):
        digest = self.source.digest(topics)
        assert digest, f"{topics}: the source has no records"
        wait_until(f"an equal copy of {topics}", 60, lambda: self.destination.digest(topics) == digest, 1)
