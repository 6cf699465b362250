"""Two clusters, and measured copies from the first to the second."""

import dataclasses
import json
import os
import statistics
import time
from pathlib import Path

import memory
from clusters import TOPIC, Cluster, make_certificate, produce
from followers import Followers
from peer import Peer
from processes import DEADLINE, REPOSITORY, build, checked, compile_seconds, cpu_seconds, end, free_ports, memory_mib, say, start, wait_until

# Values of mirror.fill.method.
METHODS = ["takeover", "append"]
OURS = ["truemirror", "full-speed", "tls", "prefixed", "no-wait", *METHODS]
PREFIX = "eu."
PEERS = ["mm2", "mm2-tls"]

# Seconds of a copy that tries a setting, and of a copy that warms up.
TRIAL = 3
WARM_UP = 6

# The JVMs are warm when their compilers take less than this share of a core, or after this many copies.
WARM_SHARE = 0.2
WARM_UP_COPIES = 5


def copy_of(copier):
    return PREFIX + TOPIC if copier == "prefixed" else TOPIC


@dataclasses.dataclass
class Result:
    """Rates are in MB/s, CPU times in s/GB, memory in MiB. `compiling` is the share of a core that the JVMs' compilers took."""

    rate: float
    cpu: float
    source_cpu: float
    destination_cpu: float
    peak: float
    wait: float
    first_at: float
    last_at: float
    compiling: float

    HEAD = f"{'':<22}{'MB/s':>8}   CPU s/GB: copier  source  destination  idle or others   peak MiB   first record   compiling"

    def line(self, name):
        rest = os.cpu_count() * 1000 / self.rate - self.cpu - self.source_cpu - self.destination_cpu
        return (f"{name:<22}{self.rate:8.1f}{self.cpu:19.2f}{self.source_cpu:8.2f}{self.destination_cpu:13.2f}{rest:16.2f}"
                f"{self.peak:11.0f}{self.wait:13.1f} s{self.compiling:12.0%}")

    @staticmethod
    def median(results):
        return Result(*map(statistics.median, zip(*map(dataclasses.astuple, results))))


class Pair:
    """A source and a destination."""

    def __init__(self, options, directory, link=None, source_brokers=1, fills=1, source_lines="", destination_links=()):
        self.options, self.directory, self.started, self.checked = options, directory, 0, set()
        kafka = Path(checked([REPOSITORY / "tests/kafka/fetch", options.kafka_version]).strip())
        self.programs = build(options)
        self.programs.update(dict.fromkeys(OURS, self.programs["truemirror"]))
        self.peer = Peer(options, self.programs["mm2"], directory)
        self.peer.settings = self.peer.first_settings(options.codec)
        say(f"Kafka {options.kafka_version}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
        heap = f"{options.heap}g"
        # MirrorMaker 2 and the other clients get 3 GiB.
        java_bytes = (options.heap * (source_brokers + options.brokers) + 3) << 30
        self.memory = memory.keep(fills * options.size * (1 + options.brokers) + java_bytes)
        certificate = make_certificate(directory) if {"tls", "mm2-tls"} & set(options.only) else None
        self.source = Cluster("source", source_brokers, kafka, directory, source_lines, certificate=certificate, links=[link] if link else [],
                              heap=heap)
        self.destination = Cluster("destination", options.brokers, kafka, directory, certificate=certificate, links=destination_links, heap=heap,
                                   followers=Followers(options))
        self.destination_servers = f"127.0.0.1:{destination_links[0].port}" if destination_links else self.destination.servers
        self.source_servers = f"127.0.0.1:{link.port}" if link else self.source.servers
        self.listener_port, self.http_port = free_ports(2)
        # More lines for truemirror.toml.
        self.more_lines = ""
        self.source.wait()
        self.destination.wait()

    def fill(self):
        """Writes the source topic."""
        options = self.options
        self.source.create_topic(TOPIC, options.partitions, 1)
        topic = self.topic = produce(options, self.source)
        say(f"source: {topic.bytes / 1e6:.0f} MB in batches of {topic.bytes / topic.batches:.0f} bytes, {options.partitions} "
            f"partitions, codec {options.codec}; destination: {options.brokers} brokers, acks={options.acks}")
        self.digest, self.checked = self.source.digest(TOPIC), set()

    def warm_up(self):
        """Short copies let the brokers and MirrorMaker 2 compile their code. Then MirrorMaker 2 gets its best settings."""
        options = self.options
        self.peer.settings = self.peer.first_settings(options.codec)
        for name in [name for name in options.only if name != "full-speed"] or ["truemirror"]:
            for _ in range(WARM_UP_COPIES):
                if self.copy(name, seconds=WARM_UP).compiling < WARM_SHARE:
                    break
        self.destination.followers.calibrate()
        if peers := [name for name in PEERS if name in options.only]:
            self.peer.tune(options.codec, options.partitions, lambda: self.copy(peers[0], seconds=TRIAL).rate)

    def copy(self, name, case=None, seconds=None):
        """Copies the source topic into a new topic. Kafka's consumer checks truemirror's first whole copy of each case."""
        self.destination.create_topic(copy_of(name), self.options.partitions, self.options.brokers)
        result = self.catch_up(name, seconds=seconds)
        if name in OURS and not seconds and (name, case) not in self.checked:
            self.checked.add((name, case))
            self.expect_equal_copy(name)
        self.destination.delete_topic(copy_of(name))
        return result

    def expect_equal_copy(self, name):
        found = self.destination.digest(copy_of(name)).replace(PREFIX, "")
        assert self.digest and found == self.digest, f"{name}: the copy differs from the source"

    def catch_up(self, name, mirror=None, seconds=None):
        """Runs a copier until the destination topic has all records, or for some seconds after its first record."""
        source, destination, partitions = self.source, self.destination, self.options.partitions
        wanted = source.ends(partitions).look()
        total = sum(wanted.values())
        ends = destination.ends(partitions, copy_of(name))
        copied = sum(ends.look().values())
        begin = time.monotonic()
        process, log = self.start(name, TOPIC, mirror)

        def cpu():
            return cpu_seconds(process.pid), source.cpu(), destination.cpu()

        def compiled():
            return sum(compile_seconds(one.pid) for one in [process, *source.brokers, *destination.brokers])

        def is_running():
            assert process.poll() is None, f"{name} ended before the end of its copy; see {log}"
            return True
        first_seen = copied + wait_until(f"the first record of {name} (see {log})", DEADLINE,
                                         lambda: is_running() and sum(ends.look().values()) - copied, max(0.02, partitions / 4000))
        first_at, first_cpu, first_compiled = time.monotonic(), cpu(), compiled()

        def is_over():
            return seconds and time.monotonic() - first_at >= seconds
        wait_until(f"the copy of {name} (see {log})", int(DEADLINE - (first_at - begin)),
                   lambda: is_running() and (is_over() or ends.drop_complete(wanted)), 0.02)
        last_seen = sum(destination.ends(partitions, copy_of(name)).look().values()) if seconds else total
        now, last_cpu, peak = time.monotonic(), cpu(), memory_mib(process.pid)
        compiling = max(0, compiled() - first_compiled) / (now - first_at)
        assert first_seen < last_seen, f"{name} was too quick or too slow to be measured; change --size"
        self.stop(name, process)
        found = destination.ends(partitions, copy_of(name)).look()
        assert seconds or found == wanted, f"{name}: the destination ends at {found}, the source at {wanted}"
        # The records of the first look came before the clock was started.
        gigabytes = self.topic.bytes * (last_seen - first_seen) / total / 1e9
        used = ((last - before) / gigabytes for before, last in zip(first_cpu, last_cpu))
        return Result(gigabytes * 1e3 / (now - first_at), *used, peak, first_at - begin, first_at, now, compiling)

    def start(self, name, topics, mirror=None):
        """Starts a copier for this mirror, or for a new mirror. Returns its process and its log."""
        self.started += 1
        self.mirror = mirror or f"{name}{self.started}"
        if name in PEERS:
            tls = name == "mm2-tls"
            return self.peer.start(self.mirror, *self.servers(tls), topics, self.options.codec, self.options.acks,
                                   self.directory / "tls.crt" if tls else None)
        if name == "limit":
            command = [self.programs[name], self.source_servers, self.destination.servers, topics, self.options.acks]
        else:
            command = [self.programs[name], "run", "--config", self.configure_truemirror(name, topics)]
        log = self.directory / f"{self.mirror}.log"
        return start(command, log, name == "limit"), log

    def stop(self, name, process):
        if name in PEERS:
            self.peer.stop()
        else:
            end(process, 15)

    def command(self, name, *words):
        """Sends a command to the truemirror that runs."""
        checked([self.programs[name], *words, "--server", f"127.0.0.1:{self.listener_port}", "--mirror", self.mirror])

    def servers(self, tls):
        """The bootstrap servers of the source and of the destination."""
        return (self.source.tls_servers, self.destination.tls_servers) if tls else (self.source_servers, self.destination_servers)

    def configure_truemirror(self, name, topics):
        """`topics` is a pattern or a list of patterns."""
        tls = name == "tls"
        options, config = self.options, self.directory / f"{self.mirror}.toml"
        source, destination = self.servers(tls)
        security = f'protocol = "SSL"\nca_file = "{self.directory / "tls.crt"}"' if tls else ""
        fill = f'[mirror.fill]\nmethod = "{name}"' if name in METHODS else ""
        groups = '[mirror.groups]\nmax_wait = "0s"' if name == "no-wait" else ""
        config.write_text(f"""
[destination]
bootstrap_servers = {json.dumps(destination.split(","))}
[destination.security]
{security}
{self.destination.takeover_table() if name == "takeover" else ""}
[log]
level = "info,bench=debug"  # with any level debug, each partition keeps its line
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
include = {json.dumps([topics] if isinstance(topics, str) else topics)}
{f"replication_factor = {options.brokers}" if options.profile in ("old", "transactions") else ""}
{f"prefix = {json.dumps(PREFIX)}" if name == "prefixed" else ""}
{fill}
{groups}
[mirror.append]
acks = {'"all"' if options.acks == "all" else 1}
{"back_off = false" if name == "full-speed" else ""}
{self.more_lines}
{Path(options.truemirror_config).read_text() if options.truemirror_config else ""}""")
        return config

    def expect_equal(self, topics):
        digest = self.source.digest(topics)
        assert digest, f"{topics}: the source has no records"
        wait_until(f"an equal copy of {topics}", 60, lambda: self.destination.digest(topics) == digest, 1)
