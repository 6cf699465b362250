"""MirrorMaker 2, the peer of the benchmarks, and the search for its best settings."""

import argparse
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from clusters import KAFKA_JVM
from processes import HERE, say
from resident import Resident

Settings = dict[str, str]
Tries = dict[str, tuple[str, ...]]

# The first value of each setting, and the value that the search tries. Batches stay below Kafka's default for max.message.bytes.
TRIES: Tries = {"batch.size": ("262144", "1000000"), "linger.ms": ("20", "100"), "tasks.max": ("2", "6")}

# Kafka has its fast lz4 compressor at the default level only, and no gzip level is faster than 1.
LEVELS: dict[str, Tries] = {"zstd": {"compression.zstd.level": ("1", "-1")}, "gzip": {"compression.gzip.level": ("1",)}}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--mm2", type=parse, metavar="SETTINGS",
                        help="tasks.max and producer settings of MirrorMaker 2 instead of a search, such as batch.size=262144,tasks.max=2")


def parse(text: str) -> Settings:
    return dict(setting.split("=") for setting in text.split(","))


def shown(settings: Settings) -> str:
    return ",".join(f"{key}={value}" for key, value in settings.items())


class Peer:
    """Makes one copy at a time. All copies share a JVM."""

    def __init__(self, options: argparse.Namespace, class_path: str, directory: Path) -> None:
        self.options, self.class_path, self.directory = options, class_path, directory
        self.settings = self.first_settings("none")
        # These lines override all other settings.
        self.more_lines = ""
        self.jvm: Resident | None = None

    def first_settings(self, codec: str) -> Settings:
        return {key: values[0] for key, values in (TRIES | LEVELS.get(codec, {})).items()} | (self.options.mm2 or {})

    def tune(self, codec: str, partitions: int, rate: Callable[[], float]) -> None:
        """Tries each setting once on top of the best settings so far. `rate` measures a copy with `self.settings`."""
        def measure(settings: Settings) -> tuple[float, Settings]:
            self.settings = settings
            found = rate()
            say(f"mm2 tries {shown(settings)}: {found:,.1f}")
            return found, settings
        self.settings = self.first_settings(codec)
        if not self.options.mm2:
            best = measure(self.settings)
            for key, values in (TRIES | LEVELS.get(codec, {})).items():
                # A task without a partition does nothing.
                if key != "tasks.max" or partitions > int(values[0]):
                    best = max([best, *(measure(best[1] | {key: value}) for value in values[1:])], key=lambda tried: tried[0])
            self.settings = best[1]
        say(f"mm2 runs with --mm2 {shown(self.settings)}")

    def start(self, mirror: str, source: str, destination: str, topics: str, codec: str, acks: str,
              ca_file: Path | None = None) -> tuple[Any, Path]:
        """Starts a copy from the first offsets. Returns the process and its log."""
        words = {"source": mirror, "source_servers": source, "destination_servers": destination, "topic": topics, "codec": codec,
                 "acks": acks, "idempotence": "true" if acks == "all" else "false", "replication_factor": self.options.brokers}
        lines = [(HERE / "mm2.properties").read_text()]
        lines += [f"{'' if key == 'tasks.max' else 'destination.producer.'}{key} = {value}" for key, value in self.settings.items()]
        if ca_file:
            lines += ["security.protocol = SSL", "ssl.truststore.type = PEM", f"ssl.truststore.location = {ca_file}"]
        config = self.directory / f"{mirror}.properties"
        config.write_text(re.sub(r"\{(\w+)\}", lambda found: str(words[found[1]]), "\n".join([*lines, self.more_lines])))
        if not self.jvm or self.jvm.process.poll() is not None:
            # The heap is that of Connect's start script.
            self.jvm = Resident(["java", "-Xms256m", "-Xmx2g", *KAFKA_JVM, "-cp", self.class_path, HERE / "Peer.java"],
                                self.directory / f"{mirror}.log")
        self.jvm.send("start", config)
        return self.jvm.process, self.jvm.log

    def stop(self) -> None:
        assert self.jvm
        self.jvm.send("stop")
        for command in "start", "stop":
            self.jvm.receive(command, 120)
