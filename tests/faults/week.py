"""The routine work of a team on the active cluster: short-lived topics, and a Kafka Streams application that is reset."""

import time
from pathlib import Path

from processes import wait_until
from programs import Programs
from protocol import Client
from sites import Site
from workload import TIMEOUT, Workload, wait_for_tool

CLICKS = 12


class Team:
    def __init__(self, workload: Workload, active: Site, standby: Site, programs: Programs, directory: Path) -> None:
        self.prefix = workload.prefix
        self.clients = workload.clients
        self.active, self.standby = active, standby
        self.programs = programs
        self.directory = directory

        self.application = self.prefix + "stats"
        self.changelog = self.application + "-counts-changelog"
        self.live_topics: set[str] = set()

    def begin(self) -> None:
        """teams create topics, and a Streams application counts the clicks"""
        self.create("clicks", records=CLICKS)
        self.create("counts", records=0)
        self.create("legacy", records=5)
        self.create("index", records=5, partitions=3)
        self.create("ci-smoke", records=5)
        self.count_clicks()

    def end_ci_jobs(self) -> None:
        """one CI job deletes its topic, and the next one creates its own"""
        self.delete("ci-smoke")
        self.create("ci-1001", records=5)

    def repeat_ci_job(self) -> None:
        """a CI job uses the name of its last run again, and a topic is retired"""
        self.delete("ci-1001")
        self.delete("legacy")
        self.create("ci-smoke", records=3)

    def recreate_index(self) -> None:
        """a topic is recreated with fewer partitions"""
        self.delete("index")
        self.create("index", records=2)

    def reset_streams(self) -> None:
        """the Streams application is reset, and counts only the second half of the clicks"""
        self.programs.reset_streams("--bootstrap-server", self.active.cluster.servers, "--application-id", self.application,
                                    "--input-topics", self.prefix + "clicks", "--to-offset", str(CLICKS // 2))
        wait_until(f"the deletion of {self.changelog}", TIMEOUT, lambda: not self.active.leaders(self.changelog), 0.2)
        self.count_clicks()

    WEEK = (begin, end_ci_jobs, repeat_ci_job, recreate_index, reset_streams)

    def create(self, name: str, records: int, partitions: int = 1) -> None:
        topic = self.prefix + name
        self.active.cluster.create_topic(topic, partitions, len(self.active.brokers))
        self.live_topics.add(topic)
        for number in range(records):
            self.clients.call("write", self.active.as_admin, topic, 0, int(time.time() * 1000), f"key-{number % 3}", number, "team=" + name)

    def delete(self, name: str) -> None:
        topic = self.prefix + name
        Client(self.active.cluster.ports[0]).delete_topic(topic)
        wait_until(f"the deletion of {topic}", TIMEOUT, lambda: not self.active.leaders(topic), 0.2)
        self.live_topics.remove(topic)

    def count_clicks(self) -> None:
        """Runs the application until it has committed all of its input."""
        clicks = self.prefix + "clicks"
        log = self.directory / f"{self.application}-at-{time.strftime('%H%M%S')}.log"
        program = self.programs.streams.start(log, "WARN", self.application, clicks, self.prefix + "counts", self.directory / "streams",
                                              "group.protocol=classic")

        def has_counted_all() -> bool:
            offsets: str = self.clients.call("admin", self.active.as_admin, "group-offsets", clicks, self.application)
            return offsets.split() == ["0", str(CLICKS)]

        program.send(self.active.cluster.servers)
        wait_until(f"the counts of {self.application}", TIMEOUT, has_counted_all, 0.5)
        program.process.communicate(b"close\n", timeout=TIMEOUT)
        self.live_topics.add(self.changelog)

    def wait_for_new_topics(self) -> None:
        """A deletion matters only if the standby has the topic."""
        def has_arrived(topic: str) -> bool:
            return self.count(self.standby, topic) > 0 or self.count(self.active, topic) == 0
        wait_for_tool("the new topics", lambda: all(map(has_arrived, self.live_topics)), 1)

    def stale_topics(self) -> list[str]:
        return sorted(topic for topic in self.live_topics if self.count(self.active, topic) != self.count(self.standby, topic))

    def count(self, site: Site, topic: str) -> int:
        return int(self.clients.call("count", site.as_admin, topic))
