"""The time in which applications cannot write, during a switch or a failover of thousands of topics with their groups."""

import os
import pty
import signal
import statistics
import struct
import subprocess
import threading
import time
from argparse import Namespace
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from loads import WIDTH, array, broker_alone, commit, topic_names
from processes import DEADLINE, build, checked, kill_all, memory_mib, say, wait_until
from protocol import Client, small_batch, text
from secured import DENY, READ, TOPIC, WRITE, SecuredPair, Site, acl, create_acls

PROBE_PAUSE = 0.05
# The application runs this long before a switch, and a tenth of its groups commit at this interval.
COMMIT_SECONDS = 5
# How long the old site has been dead or hanging when the failover starts.
DEAD_SECONDS = 10
HANGING_SECONDS = 15
# The operator takes this long to stop the clients and to confirm.
TYPING_SECONDS = 4
# A switch waits this long for requests that were authorized before its fence.
SETTLE_SECONDS = 0.25
GROUPS_AT_ONCE = 50
WARM_UP_SWITCHES = 2
FLOOR = "necessary requests"


class Application:
    """Tries to write to the first, the middle and the last topic of a cluster, 20 times a second."""

    def __init__(self, site: Site, topics: list[str], groups: list[str]) -> None:
        self.topics = [topics[0], topics[len(topics) // 2], topics[-1]]
        # The time and the offset of each accepted record.
        self.writes: dict[str, list[tuple[float, int]]] = {topic: [] for topic in self.topics}
        self.is_stopped = threading.Event()
        # Each broker gets every request, and only the leader or the coordinator accepts it.
        self.threads = []
        for port in site.cluster.sasl_ports:
            self.threads += [threading.Thread(target=self.write, args=[site.application(port)], daemon=True),
                             threading.Thread(target=self.consume, args=[site.application(port), groups], daemon=True)]
        for thread in self.threads:
            thread.start()

    def write(self, client: Client) -> None:
        batch = small_batch()
        records = array([struct.pack(">ii", 0, len(batch)) + batch])
        request = struct.pack(">hhi", -1, -1, 60_000) + array([text(topic) + records for topic in self.topics])
        while not self.is_stopped.wait(PROBE_PAUSE):
            answer = client.call(0, 3, request)
            for _ in range(answer.take("i")):
                topic = answer.text().decode()
                _count, _partition, error, offset, _time = (answer.take(kind) for kind in "iihqq")
                if not error:
                    self.writes[topic].append((time.monotonic(), offset))

    def consume(self, client: Client, groups: list[str]) -> None:
        writes = self.writes[self.topics[0]]
        while groups and not self.is_stopped.is_set():
            for group in groups:
                if not self.is_stopped.wait(COMMIT_SECONDS / len(groups)) and writes:
                    client.commit(group, self.topics[0], writes[-1][1] + 1)

    def stop(self) -> None:
        self.is_stopped.set()
        for thread in self.threads:
            thread.join()

    def first_writes(self) -> list[tuple[float, int]]:
        wait_until("a write to each topic", DEADLINE, lambda: all(self.writes.values()), PROBE_PAUSE)
        self.stop()
        return [writes[0] for writes in self.writes.values()]

    def seconds_until_writable(self, since: float) -> float:
        return max(at for at, _ in self.first_writes()) - since


class Moves:
    """Each case moves all topics to the standby, and returns the seconds that the application has waited."""

    def __init__(self, pair: SecuredPair, topics: list[str]) -> None:
        self.pair, self.topics = pair, topics
        self.groups = [f"g{number}" for number in range(len(topics) * 5 // 2)]
        self.busy_groups = self.groups[::10]

    def start_applications(self) -> tuple[Application, Application]:
        applications = Application(self.pair.active, self.topics, self.busy_groups), Application(self.pair.standby, self.topics, [])
        time.sleep(COMMIT_SECONDS)
        return applications

    def fenced_switch(self) -> float:
        old, new = self.start_applications()
        say(checked(self.pair.command("switch", "--to", self.pair.standby.name, "--fence", "--yes")))
        old.stop()

        last_writes = [writes[-1] for writes in old.writes.values()]
        gaps = []
        for (last_at, last_offset), (first_at, first_offset) in zip(last_writes, new.first_writes(), strict=True):
            assert first_offset == last_offset + 1, "the switch has lost a record"
            gaps.append(first_at - last_at)
        assert min(gaps) > 0, "both clusters were writable"
        return max(gaps)

    def distant_switch(self, round_trip: float) -> float:
        for site in self.pair.sites:
            site.link.round_trip = round_trip
        seconds = self.fenced_switch()
        for site in self.pair.sites:
            site.link.round_trip = 0
        return seconds

    def confirmed_switch(self) -> float:
        old, new = self.start_applications()
        keyboard, terminal = pty.openpty()
        command = self.pair.command("switch", "--to", self.pair.standby.name, "--fence")
        with subprocess.Popen(command, stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0) as process:
            assert process.stdout
            printed = b""
            while b"Type yes" not in printed:
                more = process.stdout.read(4096)
                assert more, f"the switch has not asked for a confirmation:\n{printed.decode()}"
                printed += more

            old.stop()
            time.sleep(TYPING_SECONDS)
            confirmed_at = time.monotonic()
            os.write(keyboard, b"yes\n")
            say((printed + process.stdout.read()).decode())
        os.close(keyboard)
        os.close(terminal)

        assert process.returncode == 0, "the switch has failed"
        return new.seconds_until_writable(confirmed_at)

    def failover(self, fault: signal.Signals, seconds: float) -> float:
        old, standby = self.pair.active, self.pair.standby
        new = Application(standby, self.topics, [])
        old.signal(fault)
        time.sleep(seconds)

        begun = time.monotonic()
        say(checked(self.pair.command("failover", "--to", standby.name, "--yes")))
        waited = new.seconds_until_writable(begun)

        if fault == signal.SIGSTOP:
            old.signal(signal.SIGCONT)
        else:
            old.cluster.start_again()
            self.pair.launch(old)
        return waited

    def necessary_requests(self) -> float:
        """Sends what any fenced switch must send, without truemirror and without reading the responses."""
        source, destination = ([site.admin() for _ in range(4)] for site in (self.pair.active, self.pair.standby))
        partitions = array([struct.pack(">iq", index, -1) for index in range(WIDTH)])
        all_partitions = array([text(topic) + partitions for topic in self.topics])
        all_denials = array([acl(TOPIC, None, "nobody", WRITE, DENY)])

        def shows_fence(client: Client) -> bool:
            return b"User:nobody" in client.call(29, 1, acl(TOPIC, self.topics[-1], "nobody", WRITE, DENY)).data

        def fence(client: Client) -> None:
            create_acls(client, [acl(TOPIC, topic, "nobody", WRITE, DENY) for topic in self.topics])
            wait_until("the fence", DEADLINE, lambda: shows_fence(client), 0.01)

        def lift(client: Client) -> None:
            client.call(31, 1, all_denials)
            wait_until("the end of the fence", DEADLINE, lambda: not shows_fence(client), 0.01)

        def read_ends(client: Client, *isolations: int) -> None:
            for isolation in isolations:
                client.call(2, 2, struct.pack(">ib", -1, isolation) + all_partitions)

        def read_groups(client: Client) -> None:
            client.call(16, 0, b"")
            for at in range(0, len(self.groups), GROUPS_AT_ONCE):
                some = [bytes([len(group) + 1]) + group.encode() + b"\0\0" for group in self.groups[at:at + GROUPS_AT_ONCE]]
                client.call(9, 8, bytes([0, len(some) + 1]) + b"".join(some) + b"\1\0")

        def commit_all(client: Client, groups: list[str]) -> None:
            for group in groups:
                client.commit(group, self.topics[0], 1)

        ends = [partial(read_ends, source[0], 1, 0), partial(read_ends, destination[0], 0)]
        stages: list[list[Callable[[], object]]] = [
            [partial(fence, source[0])],
            [*ends],
            [partial(time.sleep, SETTLE_SECONDS)],
            [partial(read_groups, source[1]), partial(read_groups, destination[1]), partial(source[2].call, 3, 1, struct.pack(">i", -1)), *ends],
            [partial(commit_all, client, self.busy_groups[at::len(destination)]) for at, client in enumerate(destination)],
            [*ends],
            [partial(lift, destination[0])],
        ]

        fence(destination[0])
        begun = time.monotonic()
        with ThreadPoolExecutor(8) as pool:
            for stage in stages:
                for request in [pool.submit(step) for step in stage]:
                    request.result()
        seconds = time.monotonic() - begun
        lift(source[0])
        return seconds


def add_readers(pair: SecuredPair, topics: list[str], count: int) -> None:
    """Creates ACLs on the active cluster, and waits until they are synced."""
    readers = [acl(TOPIC, topics[number % len(topics)], f"reader-{number % 101}-{number // len(topics)}", READ) for number in range(count)]
    create_acls(pair.active.admin(), readers)

    standby = pair.standby.admin()
    any_topic_any_reader = struct.pack(">bhbhhbb", TOPIC, -1, 1, -1, -1, READ, 1)
    wait_until("the ACLs of the readers", DEADLINE, lambda: standby.call(29, 1, any_topic_any_reader).data.count(b"User:reader-") >= count, 2)


def measure_size(options: Namespace, directory: Path, topics: list[str], case_names: list[str]) -> dict[tuple[str, str], float]:
    """Returns the median seconds by program and case. All moves go back and forth between the same two clusters."""
    programs = build(options)
    directory.mkdir()
    pair = SecuredPair(options, directory, programs["truemirror"], is_distant="distant" in case_names)
    created, _ = broker_alone(pair.active.admin(), topics, options.brokers)
    commit(pair.active.admin(), topics, 0, tuple(map(Client, pair.active.cluster.ports[1:])))

    begun = time.monotonic()
    pair.run(programs[options.only[0]])
    pair.wait_until_ready()
    say(f"{len(topics)} topics: a broker alone creates them in {created:.1f} s; the standby is ready after {time.monotonic() - begun:.1f} s")

    moves = Moves(pair, topics)
    cases: dict[str, Callable[[], float]] = {
        "switch": moves.fenced_switch,
        "distant": partial(moves.distant_switch, options.round_trip / 1000),
        "confirmed": moves.confirmed_switch,
        "killed": partial(moves.failover, signal.SIGKILL, DEAD_SECONDS),
        "hanging": partial(moves.failover, signal.SIGSTOP, HANGING_SECONDS),
        "acls": moves.fenced_switch,
    }

    # The first moves on new brokers take several times as long, which would count against the first program.
    for _ in range(WARM_UP_SWITCHES):
        pair.wait_until_ready()
        moves.fenced_switch()
        pair.swap_roles()

    seconds: dict[tuple[str, str], list[float]] = defaultdict(list)
    running = options.only[0]
    for case in case_names:
        if case == "acls":
            add_readers(pair, topics, options.acls)

        for name in options.only:
            if name != running:
                pair.run(programs[name])
                running = name
            for _ in range(options.runs):
                pair.wait_until_ready()
                seconds[name, case].append(cases[case]())
                say(f"{len(topics)} topics, {name}, {case}: {seconds[name, case][-1]:.2f} s")
                pair.swap_roles()

    say(f"peak memory of {running}: {max(memory_mib(site.process.pid) for site in pair.sites if site.process):.0f} MiB")
    pair.stop()
    seconds[FLOOR, "switch"] = [moves.necessary_requests() for _ in range(options.runs)]
    kill_all()
    return {key: statistics.median(runs) for key, runs in seconds.items()}


def measure(options: Namespace, directory: Path) -> None:
    assert options.brokers == 1 or "distant" not in options.cases, "the case distant needs --brokers 1"
    small_cases = ["switch", "distant"] if "distant" in options.cases else [case for case in options.cases if case == "switch"]
    large_cases = [case for case in options.cases if case != "distant"]
    small_topics, large_topics = topic_names(options.partitions // 10), topic_names(options.partitions)
    small = measure_size(options, directory / "small", small_topics, small_cases) if small_cases else {}
    large = measure_size(options, directory / "large", large_topics, large_cases) if large_cases else {}

    say(f"seconds without writes, medians of {options.runs} runs:")
    for topics, medians in (small_topics, small), (large_topics, large):
        for (name, case), seconds in medians.items():
            ratios = [f"{seconds / medians[FLOOR, 'switch']:.1f} times the {FLOOR}"] if name != FLOOR else []
            if name == "truemirror" and ("before", case) in medians:
                ratios.append(f"{seconds / medians['before', case]:.2f} of before")
            say(f"{len(topics):>6} topics  {name:<20}{case:<12}{seconds:6.2f}   {', '.join(ratios)}")

    for name in options.only:
        if (name, "switch") in small and (name, "switch") in large:
            say(f"{name}, ten times the topics and groups: {large[name, 'switch'] / small[name, 'switch']:.1f} times the downtime")
        if (name, "switch") in small and (name, "distant") in small:
            round_trips = (small[name, "distant"] - small[name, "switch"]) / (options.round_trip / 1000)
            say(f"{name} waits for {round_trips:.0f} round trips to the source while clients cannot write")
