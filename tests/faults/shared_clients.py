"""Starts the applications of followers/, which know only the shared address, and reads their events."""

import json
import sys
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from jvm import OPTIONS, JavaProgram
from processes import REPOSITORY, checked, end, start
from sites import PASSWORD, credentials

SOURCES = Path(__file__).resolve().with_name("followers")
LIBRDKAFKA = "confluent-kafka==2.16.2"
CONSUMERS = ("classic", "kip848", "assign")


@dataclass
class Events:
    """What one application has printed. Times are seconds since 1970."""

    acknowledged: set[str] = field(default_factory=set)
    received: set[str] = field(default_factory=set)
    last_acknowledgement: float = 0
    # By the port of a broker: when a consumer last had records while it used that broker's cluster.
    last_reads: dict[int, float] = field(default_factory=dict)
    exits: int = 0
    failed_sends: int = 0


def is_consumer(name: str) -> bool:
    return name.endswith(CONSUMERS)


class SharedClients:
    def __init__(self, kafka: Path, address: str, certificate: Path, topic: str, directory: Path) -> None:
        self.topic = topic
        self.directory = directory
        self.names: list[str] = []
        self.logs: dict[Path, int] = {}
        self.events: dict[str, Events] = defaultdict(Events)
        self.producers: list[object] = []

        self.java = JavaProgram("Clients", [SOURCES / "Clients.java"], (kafka / "classpath").read_text(), directory)
        self.properties = directory / "shared.properties"
        self.properties.write_text(f"""{credentials("application")}
bootstrap.servers={address}
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location={certificate}
""")
        self.packages = install_librdkafka()
        self.settings = {"bootstrap.servers": address, "security.protocol": "SASL_SSL", "ssl.ca.location": str(certificate),
                         "sasl.mechanism": "PLAIN", "sasl.username": "application", "sasl.password": PASSWORD}

    def start_java(self, *kinds: str) -> None:
        java = ["java", "-Xmx256m", *OPTIONS, "-Droot.level=INFO", "-cp", self.java.class_path, self.java.main_class]
        self.start([*java, self.properties], [f"java-{kind}" for kind in kinds])

    def start_librdkafka(self, *kinds: str) -> None:
        python = ["env", f"PYTHONPATH={self.packages}", sys.executable, "-B", SOURCES / "clients.py"]
        self.start([*python, json.dumps(self.settings)], [f"librdkafka-{kind}" for kind in kinds])

    def start(self, command: list[object], names: list[str]) -> None:
        log = self.directory / f"{names[0]}.log"
        process = start([*command, self.topic, *names], log)
        self.logs[log] = 0
        self.names += names
        if not is_consumer(names[0]):
            self.producers.append(process)

    def stop_producers(self) -> None:
        for process in self.producers:
            end(process, 0)

    def refresh(self) -> None:
        for log, position in self.logs.items():
            with log.open("rb") as file:
                file.seek(position)
                *lines, _incomplete = file.read().split(b"\n")

            self.logs[log] += sum(len(line) + 1 for line in lines)
            for line in lines:
                match line.decode().split("\t", 4):
                    case ["event", name, kind, milliseconds, detail]:
                        add(self.events[name], kind, int(milliseconds) / 1000, detail)

    def not_working(self, ports: list[int], since: float) -> list[str]:
        """The applications that have not worked on the cluster with these ports since that time. A producer cannot work on the other
        cluster, which is fenced or down."""
        def last_work(name: str) -> float:
            events = self.events[name]
            return max(events.last_reads.get(port, 0) for port in ports) if is_consumer(name) else events.last_acknowledgement

        self.refresh()
        return [name for name in self.names if last_work(name) <= since]

    def acknowledged(self) -> set[str]:
        self.refresh()
        return {value for events in self.events.values() for value in events.acknowledged}

    def skipped(self, values: set[str]) -> dict[str, int]:
        """For each consumer that has not received all of these values: how many it lacks."""
        self.refresh()
        missing = {name: len(values - self.events[name].received) for name in self.names if is_consumer(name)}
        return {name: count for name, count in missing.items() if count}


def add(events: Events, kind: str, time: float, detail: str) -> None:
    match kind:
        case "acknowledged":
            events.acknowledged.add(detail)
            events.last_acknowledgement = time
        case "received":
            events.received.add(detail)
        case "reads-from":
            events.last_reads[int(detail)] = time
        case "exited":
            events.exits += 1
        case "failed":
            events.failed_sends += 1
        case _:
            raise ValueError(f"an application has printed the unknown event {kind}")


def install_librdkafka() -> Path:
    directory: Path = REPOSITORY / "target/faults" / f"{LIBRDKAFKA.replace('==', '-')}-{sys.implementation.cache_tag}"
    if not (directory / "confluent_kafka").is_dir():
        checked([sys.executable, "-m", "pip", "install", "--quiet", "--root-user-action=ignore", "--disable-pip-version-check",
                 "--target", directory, LIBRDKAFKA])
    return directory
