"""Builds and fetches all programs of a run."""

import os
from pathlib import Path

from jvm import (
    OPTIONS,
    JavaProgram,
    compile_clients,
    compile_streams_application,
    fetch_kafka,
)
from processes import HERE, REPOSITORY, checked, fetch_mirrormaker
from report import progress


class Programs:
    def __init__(self, truemirror: Path | None, directory: Path) -> None:
        self.truemirror = truemirror.resolve() if truemirror else build_truemirror()

        progress("fetching Apache Kafka and MirrorMaker 2")
        self.kafka = fetch_kafka()
        mirrormaker_jars = fetch_mirrormaker()
        self.clients = compile_clients(self.kafka, directory)
        self.streams = compile_streams_application(directory)
        self.mirrormaker = JavaProgram("Peer", [HERE / "Peer.java"], ":".join(map(str, sorted(mirrormaker_jars.glob("*.jar")))), directory)

        origin = "a given binary" if truemirror else "commit " + checked(["git", "describe", "--always", "--dirty"]).strip()
        self.versions = [
            f"{checked([self.truemirror, '--version']).strip()} ({origin})",
            f"MirrorMaker 2 from Kafka {kafka_version(mirrormaker_jars)}",
            f"brokers and clients from Kafka {kafka_version(self.kafka / 'libs')}",
            " ".join(checked(["java", "--version"]).split()[:2]),
        ]

    def reset_streams(self, *arguments: str) -> None:
        """Runs kafka-streams-application-reset.sh."""
        checked(["java", *OPTIONS, "-cp", (self.kafka / "classpath").read_text(), "org.apache.kafka.tools.StreamsResetter", *arguments])


def build_truemirror() -> Path:
    """No scenario measures speed, so this is the build that takes the least time."""
    progress("building truemirror, which takes a few minutes the first time")
    checked(["cargo", "build", "--locked", "--quiet", "--profile", "demo"])
    return REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target") / "demo/truemirror"


def kafka_version(jars: Path) -> str:
    return next(jars.glob("kafka-clients-*.jar")).stem.removeprefix("kafka-clients-")
