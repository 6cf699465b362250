"""The cost of a large pair: its first start, its idle processes, each command and each HTTP path."""

import gzip
import statistics
import struct
import subprocess
import time
from argparse import Namespace
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from broker_load import LoadMeter
from downtime import add_readers
from loads import WIDTH, array, broker_alone, commit, topic_names
from processes import (
    DEADLINE,
    build,
    cpu_seconds,
    kill_all,
    memory_mib,
    say,
    wait_until,
)
from protocol import Client, small_batch, text
from secured import SecuredPair, Site

COMMANDS = ["status", "describe --groups", "verify --site west", "check --site west", "plan --site west",
            "switch --to west --dry-run", "failover --to west --dry-run"]
PATHS = ["/metrics", "/api/v1/status", "/api/v1/readiness", "/api/v1/overview"]
WIDE_TOPIC = "team-wide"
# The work of a start has ended after this time.
SETTLE_SECONDS = 10

ALONE, FIRST_START = "a broker alone, s", "first start, s"
IDLE, PEAK = "idle CPU, % of a core", "peak memory, MiB"

# The median of each row, by program.
Figures = dict[str, dict[str, float]]


def pid_of(site: Site) -> int:
    assert site.process
    return site.process.pid


def daemon_seconds(pair: SecuredPair) -> float:
    return float(sum(cpu_seconds(pid_of(site)) for site in pair.sites))


def with_costs(pair: SecuredPair, row: str, action: Callable[[], str]) -> tuple[float, float]:
    """Prints what an action costs. Returns its seconds, and the CPU time of both processes."""
    meters = [LoadMeter(site.cluster) for site in pair.sites]
    cpu_before, begun = daemon_seconds(pair), time.monotonic()
    remark = action()
    seconds, cpu = time.monotonic() - begun, daemon_seconds(pair) - cpu_before
    loads = [meter.end() for meter in meters]

    say(f"{row}: {seconds:.2f} s; CPU s of the processes {cpu:.2f}, of the brokers {sum(load.cpu_seconds for load in loads):.2f}; {remark}")
    for site, load in zip(pair.sites, loads, strict=True):
        say(f"    {site.name}: {listed(load.requests, load.handler_ms)}")
    return seconds, cpu


def listed(requests: Counter[str], handler_ms: Counter[str]) -> str:
    return ", ".join(f"{count} {api} ({handler_ms[api]} ms)" for api, count in requests.most_common())


def run_command(pair: SecuredPair, line: str) -> str:
    done = subprocess.run(pair.command(*line.split()), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line} exited with {done.returncode}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}"
    return f"{len(done.stdout.splitlines())} lines"


def get(site: Site, path: str) -> str:
    """Accepts gzip, as Prometheus and browsers do."""
    connection = HTTPConnection("127.0.0.1", site.http_port, timeout=DEADLINE)
    connection.request("GET", path, headers={"Accept-Encoding": "gzip"})
    response = connection.getresponse()
    body = response.read()
    assert response.status == 200, f"{path}: {response.status}"
    content = gzip.decompress(body) if response.getheader("Content-Encoding") == "gzip" else body
    return f"{len(content) >> 10} KiB, sent as {len(body) >> 10}"


def rest(seconds: float) -> str:
    time.sleep(seconds)
    return "nothing happens"


def create_wide_topic(site: Site, partitions: int, replicas: int) -> float:
    """Returns the seconds in which the brokers create the topic and take a record in each partition."""
    begun, batch = time.monotonic(), small_batch()
    site.cluster.create_topic(WIDE_TOPIC, partitions, replicas)
    records = array([struct.pack(">ii", index, len(batch)) + batch for index in range(partitions)])
    # Only the leader of a partition accepts its record.
    for port in site.cluster.ports:
        Client(port).call(0, 3, struct.pack(">hhi", -1, 1, 60_000) + array([text(WIDE_TOPIC) + records]))
    return time.monotonic() - begun


def wait_for_copies(site: Site, topics: list[str], width: int) -> str:
    """Asks about one topic at a time, because a question about thousands would slow the broker down."""
    clients = [Client(port) for port in site.cluster.ports]

    def is_copied(topic: str) -> bool:
        ends = [client.high_watermarks(topic, range(width)) for client in clients]
        return all(any(of_broker[partition] > 0 for of_broker in ends) for partition in range(width))

    for topic in sorted(topics):
        wait_until(f"the copy of {topic} (see {site.log})", DEADLINE, partial(is_copied, topic), 0.5)
    return "each partition has its record"


def first_start(options: Namespace, pair: SecuredPair, topics: list[str], width: int) -> dict[str, float]:
    source = pair.active
    if topics == [WIDE_TOPIC]:
        alone = create_wide_topic(source, width, options.brokers)
    else:
        alone, _ = broker_alone(source.admin(), topics, options.brokers)
    commit(source.admin(), topics, 0, tuple(map(Client, source.cluster.ports[1:])))
    say(f"{len(topics)} topics of {width} partitions: a broker alone needs {alone:.1f} s")

    pair.run(pair.program)
    seconds, _ = with_costs(pair, "first start", partial(wait_for_copies, pair.standby, topics, width))
    say(f"peak memory so far: {memory_mib(pid_of(pair.standby)):.0f} MiB")
    return {ALONE: alone, FIRST_START: seconds}


def measure_rows(options: Namespace, pair: SecuredPair) -> dict[str, float]:
    pair.wait_until_ready()
    time.sleep(SETTLE_SECONDS)

    actions = {line: partial(run_command, pair, line) for line in COMMANDS} | {path: partial(get, pair.standby, path) for path in PATHS}
    runs: dict[str, list[float]] = defaultdict(list)
    for _ in range(options.runs):
        seconds, cpu = with_costs(pair, "idle", partial(rest, options.seconds))
        runs[IDLE].append(100 * cpu / seconds)
        for row, action in actions.items():
            runs[f"{row}, s"].append(with_costs(pair, row, action)[0])

    return {PEAK: memory_mib(pid_of(pair.standby))} | {row: statistics.median(values) for row, values in runs.items()}


def measure_case(options: Namespace, directory: Path, case: str) -> Figures:
    """Only the first program makes the first start. The others continue its mirror."""
    programs = build(options)
    directory.mkdir()
    pair = SecuredPair(options, directory, programs[options.only[0]], is_distant=case == "distant")
    if case == "distant":
        for site in pair.sites:
            site.link.round_trip = options.round_trip / 1000

    topics, width = topic_names(options.partitions if case == "large" else options.partitions // 10), WIDTH
    if case == "wide":
        topics, width = [WIDE_TOPIC], options.partitions // WIDTH
    figures = {name: dict[str, float]() for name in options.only}
    figures[options.only[0]] = first_start(options, pair, topics, width)
    if case == "acls":
        add_readers(pair, topics, options.acls)

    for name in options.only:
        say(f"== {case}, {name}")
        if programs[name] != pair.program:
            pair.run(programs[name])
        figures[name] |= measure_rows(options, pair)
    kill_all()
    return figures


def measure(options: Namespace, directory: Path) -> None:
    assert options.brokers == 1 or "distant" not in options.cases, "the case distant needs --brokers 1"
    cases = {case: measure_case(options, directory / case, case) for case in options.cases}

    for case, figures in cases.items():
        say(f"{case}, medians of {options.runs} runs:")
        for row, value in figures[options.only[0]].items():
            references = {"the broker alone": figures[options.only[0]][ALONE] if row == FIRST_START else None,
                          "before": figures.get("before", {}).get(row),
                          "small": cases.get("small", {}).get(options.only[0], {}).get(row) if case != "small" else None}
            ratios = [f"{value / other:.2f} times {name} ({other:.2f})" for name, other in references.items() if other]
            say(f"  {row:<34}{value:8.2f}   {', '.join(ratios)}")
