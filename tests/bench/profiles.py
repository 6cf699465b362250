"""The measurements of tests/bench/run, a function for each kind of traffic."""

import os
import time
import urllib.request

from clusters import TOPIC, produce
from copies import Pair, Result
from link import Link
from probes import Probe, consumer, milliseconds, producer
from peer import shown
from processes import DEADLINE, cpu_seconds, end, memory_mib, say, stolen_seconds, wait_until
from protocol import Client, small_batch

# The partitions of each idle topic.
WIDTH = 50

# The names of the profile `names`.
NAMES = 10_000

RESTING = "partition is paused or stopped, so nothing is mirrored into it"


def table(runs, cases):
    """Runs the cases in turns. Returns their medians."""
    results = {label: [] for label in cases}
    say(Result.HEAD)
    for _ in range(runs):
        for label, copy in cases.items():
            results[label].append(copy())
            say(results[label][-1].line(label))
    medians = {label: Result.median(some) for label, some in results.items()}
    if runs > 1:
        say(f"medians of {runs} runs:")
        for label, result in medians.items():
            say(result.line(label))
        for ours, peer in ("truemirror", "mm2"), ("truemirror", "before"), ("tls", "mm2-tls"):
            if each := [one.rate / other.rate for one, other in zip(results.get(ours, []), results.get(peer, []))]:
                say(f"{ours} / {peer} in single runs: throughput {min(each):.2f} to {max(each):.2f}")
    return medians


def throughput(options, directory):
    pair = Pair(options, directory)
    for number, codec in enumerate(options.codecs):
        if number > 0:
            pair.source.delete_topic(TOPIC)
        options.codec = codec
        pair.fill()
        pair.warm_up()
        medians = table(options.runs, {name: lambda name=name: pair.copy(name) for name in options.only})
        for name, result in medians.items():
            brokers = result.source_cpu + result.destination_cpu
            say(f"{name}: the brokers have {brokers / (brokers + result.cpu):.2f} of the CPU time that the copy uses, and "
                f"{result.rate * brokers / 1000 / os.cpu_count():.2f} of all cores")
        ratios(medians)


def ratios(medians):
    pairs = [("truemirror", name) for name in medians if name not in ("truemirror", "tls", "mm2-tls")]
    for first, second in [*pairs, ("tls", "truemirror"), ("tls", "mm2-tls"), ("mm2-tls", "mm2")]:
        if (ours := medians.get(first)) and (other := medians.get(second)):
            say(f"{first} / {second}: throughput {ours.rate / other.rate:.2f}, CPU per GB {ours.cpu / other.cpu:.2f}, "
                f"peak memory {ours.peak / other.peak:.2f}")


def wan(options, directory):
    link = Link()
    pair = Pair(options, directory, link)
    pair.fill()
    # MirrorMaker 2 gets the settings that are best for the distance.
    link.round_trip, link.window = options.round_trip / 1000, options.window
    pair.warm_up()

    def copy(name, distance):
        link.round_trip, link.window = distance / 1000, distance and options.window
        return pair.copy(name, distance)
    far = options.round_trip
    medians = table(options.runs, {f"{name}, {distance} ms": lambda name=name, distance=distance: copy(name, distance)
                                   for name in options.only for distance in (0, far)})
    for name in options.only:
        say(f"{name}, {far} ms / nearby: throughput {medians[f'{name}, {far} ms'].rate / medians[f'{name}, 0 ms'].rate:.2f}")
    ratios({name: medians[f"{name}, {far} ms"] for name in options.only})


def catch_up(options, directory):
    pair = Pair(options, directory)
    pair.fill()
    beside_a_producer(options, pair, pair.warm_up, pair.copy)


def outage(options, directory):
    assert not {"limit", "mm2", "mm2-tls"} & set(options.only), "only truemirror can continue this copy; remove limit and mm2 from --only"
    pair = Pair(options, directory, fills=2 + options.runs * len(options.only))
    pair.source.create_topic(TOPIC, options.partitions, 1)
    pair.destination.create_topic(TOPIC, options.partitions, options.brokers)

    def copy(name):
        pair.topic = produce(options, pair.source)
        return pair.catch_up(name, "outage")
    beside_a_producer(options, pair, lambda: [copy("truemirror") for _ in range(2)], copy)
    pair.expect_equal(TOPIC)


def beside_a_producer(options, pair, warm_up, copy):
    """Prints the latency of a producer at the destination, without a copy and during the copies."""
    pair.destination.create_topic("own", 1, options.brokers)
    port = pair.destination.leader("own")
    client, batch = Client(port), small_batch()
    for _ in range(20_000):
        client.produce("own", 0, batch)
    warm_up()
    latencies = {label: [] for label in ["no copy", *options.only]}
    begin, stolen = time.monotonic(), stolen_seconds()

    def measure(name):
        # The speed of a shared machine changes within minutes, so each copy has a part of the baseline right before it.
        probe = Probe(producer(port, "own", 200))
        time.sleep(options.seconds / options.runs / len(options.only))
        latencies["no copy"].append([took for _, took in probe.end()])
        probe = Probe(producer(port, "own", 200))
        result = copy(name)
        latencies[name].append([took for at, took in probe.end() if result.first_at <= at <= result.last_at])
        return result
    ratios(table(options.runs, {name: lambda name=name: measure(name) for name in options.only}))
    say(f"{'own producer':<22}  median ms   p99 ms   p99 / no copy   p99 ms of each run")
    quiet = milliseconds(sum(latencies["no copy"], []), 0.99)
    for label, runs in latencies.items():
        median, p99 = (milliseconds(sum(runs, []), share) for share in (0.5, 0.99))
        each = " ".join(f"{milliseconds(run, 0.99):.1f}" for run in runs)
        say(f"{label:<22}{median:11.1f}{p99:9.1f}{p99 / quiet:16.1f}   {each}")
    stolen = (stolen_seconds() - stolen) / (time.monotonic() - begin) / os.cpu_count()
    say(f"the host stole {100 * stolen:.1f} % of the CPU time; a p99 says little if that is above 1 %")


class Live:
    """A topic with little traffic, and a consumer of its first partition on either side."""

    def __init__(self, options, pair, topic):
        self.topic = topic
        pair.source.create_topic(topic, options.partitions, 1)
        pair.destination.create_topic(topic, options.partitions, options.brokers)
        self.ports = pair.source.leader(topic), pair.destination.leader(topic)
        self.ends = pair.destination.ends(options.partitions, topic)

    def warm_up(self, records):
        """Starts the consumers. Brokers that still compile their code answer late."""
        self.consumers = [Probe(consumer(port, self.topic, 0)) for port in self.ports]
        client, batch, self.first = Client(self.ports[0]), small_batch(), records
        for _ in range(records):
            client.produce(self.topic, 0, batch)
        self.wait_for_copy(records)

    def wait_for_copy(self, records):
        wait_until("the copy", DEADLINE, lambda: self.ends.look()[0] >= records, 0.1)

    def measure(self, meanwhile):
        """Writes 500 records a second. Returns the seconds until each acknowledgement, and for each record when the consumer of the source
        saw it and how much later the consumer of the destination did."""
        writer = Probe(producer(self.ports[0], self.topic, 500))
        meanwhile()
        written = [took for _, took in writer.end()]
        self.wait_for_copy(self.first + len(written))
        seen, copied = ({offset: at for offsets, at in probe.end() for offset in offsets} for probe in self.consumers)
        return written, [(at, copied[offset] - at) for offset, at in seen.items() if offset >= self.first]


def latency(options, directory):
    pair = Pair(options, directory)
    pair.peer.settings |= {"linger.ms": "0"} | (options.mm2 or {})
    if "mm2" in options.only:
        say(f"mm2 runs with --mm2 {shown(pair.peer.settings)}")
    say(f"{'added latency':<22}  median ms   p99 ms   p99 ms of a producer at the source")
    for number, name in enumerate(options.only * options.runs):
        live = Live(options, pair, f"latency-{number}")
        process, _ = pair.start(name, live.topic)
        has_cold_jvm = number == 0 or (name == "mm2" and number < len(options.only))
        live.warm_up(60_000 if has_cold_jvm else 2_000)
        written, records = live.measure(lambda: time.sleep(options.seconds))
        added = [later for _, later in records]
        pair.stop(name, process)
        pair.expect_equal(live.topic)
        say(f"{name:<22}{milliseconds(added, 0.5):11.1f}{milliseconds(added, 0.99):9.1f}{milliseconds(written, 0.99):9.1f}")


def recode(options, directory):
    assert not {"limit", "mm2", "mm2-tls"} & set(options.only), "only truemirror can pause a topic; remove limit and mm2 from --only"
    pair = Pair(options, directory)
    for number, name in enumerate(options.only):
        if number > 0:
            pair.source.delete_topic(TOPIC)
            pair.destination.delete_topic(TOPIC)
        beside_a_backlog(options, pair, name)


def beside_a_backlog(options, pair, name):
    """Prints the added latency of a topic before and while the same mirror copies a backlog. A pause lets the backlog grow, so that the
    start of the process is no part of the figures."""
    # truemirror encodes each batch again that has the timestamp of the source broker.
    pair.source.create_topic(TOPIC, options.partitions, 1, [("message.timestamp.type", "LogAppendTime")])
    pair.destination.create_topic(TOPIC, options.partitions, options.brokers)
    live = Live(options, pair, f"latency-{name}")
    process, log = pair.start(name, [TOPIC, live.topic])
    seconds_until(process, log, "mirroring", 2 * options.partitions)
    pair.command(name, "pause", "--topics", TOPIC)
    seconds_until(process, log, RESTING, options.partitions)
    backlog = produce(options, pair.source)
    wanted, ends = pair.source.ends(options.partitions).look(), pair.destination.ends(options.partitions)
    live.warm_up(60_000)
    times = []

    def copy():
        time.sleep(options.seconds)
        times.append(time.monotonic())
        pair.command(name, "resume", "--topics", TOPIC)
        times.append(time.monotonic())
        wait_until(f"the copy of {name} (see {log})", DEADLINE, lambda: ends.drop_complete(wanted), 0.05)
        times.append(time.monotonic())
    written, records = live.measure(copy)
    quiet_until, first_at, last_at = times
    quiet = [later for at, later in records if at < quiet_until]
    busy = [later for at, later in records if first_at <= at <= last_at]
    assert busy, f"{name} was too quick to be measured; raise --size"
    pair.stop(name, process)
    pair.expect_equal(f"{TOPIC}|{live.topic}")
    say(f"{name} encoded {backlog.bytes / 1e6:.0f} MB of {options.codec} again in {last_at - first_at:.1f} s")
    say(f"{'added latency':<22}  median ms   p99 ms   maximum ms   records")
    for label, added in ("no backlog", quiet), ("beside the backlog", busy):
        say(f"{label:<22}{milliseconds(added, 0.5):11.1f}{milliseconds(added, 0.99):9.1f}{1000 * max(added):13.1f}{len(added):10}")
    say(f"{name}, beside the backlog / no backlog: p99 {milliseconds(busy, 0.99) / milliseconds(quiet, 0.99):.1f}")
    say(f"p99 of the producer at the source: {milliseconds(written, 0.99):.1f} ms")


def memory(options, directory):
    """No copy warms up the brokers, because they need long to create and delete thousands of partitions."""
    pair = Pair(options, directory)
    pair.fill()
    pair.destination.create_topic(TOPIC, options.partitions, options.brokers)
    result = pair.catch_up("truemirror")
    say(f"{Result.HEAD}\n{result.line('truemirror')}")
    say(f"peak memory with {options.partitions} partitions: {result.peak:.0f} MiB")
    pair.expect_equal_copy("truemirror")


def names(options, directory):
    """Both lists select the same topic."""
    pair = Pair(options, directory)
    many = [f"team-{number % 100}.orders-{number}.events" for number in range(NAMES)]
    topic, peaks = many[-1], []
    pair.source.create_topic(topic, 1, 1)
    Client(pair.source.leader(topic)).produce(topic, 0, small_batch())
    for label, include in ("one pattern", "team-[0-9]+.orders-.*"), (f"{NAMES:,} names", many):
        pair.destination.create_topic(topic, 1, options.brokers)
        ends = pair.destination.ends(1, topic)
        process, log = pair.start("truemirror", include)
        seconds_until(process, log, "mirroring", 1)
        wait_until("the copy", DEADLINE, lambda: ends.look()[0] == 1, 0.1)
        peaks.append(memory_mib(process.pid))
        say(f"{label}: peak {peaks[-1]:.1f} MiB, now {memory_mib(process.pid, 'VmRSS'):.1f} MiB, {cpu_seconds(process.pid):.2f} CPU s")
        end(process, 15)
        pair.destination.delete_topic(topic)
    say(f"{NAMES:,} names / one pattern: peak memory {peaks[1] / peaks[0]:.2f}, {peaks[1] - peaks[0]:+.1f} MiB")


def seconds_until(process, log, message, times):
    """Waits until truemirror has logged a message so many times."""
    def is_logged():
        assert process.poll() is None, f"truemirror ended; see {log}"
        return log.read_text().count(f": {message} mirror=") >= times
    begin = time.monotonic()
    wait_until(f"{times} lines with {message}", DEADLINE, is_logged, 0.1)
    return time.monotonic() - begin


def first_start(options, directory):
    """Returns the clusters, the truemirror that runs, its log and the number of partitions."""
    pair = Pair(options, directory, source_brokers=options.brokers)
    topics = [f"idle-{number}" for number in range(max(1, options.partitions // WIDTH))]
    count = len(topics) * WIDTH
    clients, batch, begin = {port: Client(port) for port in pair.source.ports}, small_batch(), time.monotonic()
    for topic in topics:
        pair.source.create_topic(topic, WIDTH, 1)
    alone = time.monotonic() - begin
    say(f"limit: the source created {count} partitions in {alone:.1f} s, topic by topic")
    for topic in topics:
        ports, leaders = clients[pair.source.ports[0]].metadata(topic)
        for partition, leader in leaders.items():
            clients[ports[leader]].produce(topic, partition, batch)
    before = pair.source.cpu(), pair.destination.cpu()
    process, log = pair.start("truemirror", "idle-.*")
    ours = seconds_until(process, log, "mirroring", count)
    say(f"all are MIRRORING after {ours:.1f} s; truemirror used {cpu_seconds(process.pid):.1f} CPU s, "
        f"the source {pair.source.cpu() - before[0]:.1f}, the destination {pair.destination.cpu() - before[1]:.1f}")
    say(f"first start / the brokers alone: {ours / alone:.2f}")
    pair.expect_equal("idle-.*")
    return pair, process, log, count


def idle(options, directory):
    pair, process, log, count = first_start(options, directory)

    def get(path, encoding="identity"):
        request = urllib.request.Request(f"http://127.0.0.1:{pair.http_port}{path}", headers={"Accept-Encoding": encoding})
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60).read()
    say(f"{'':<28}% of a core: truemirror  source  destination    MiB")
    readers = [("idle", None, 10), ("scraped every 15 s", "/metrics", 15),
               ("status page open", "/api/v1/status", min(20, max(2, count / 500)))]
    for label, path, pause in readers:
        def cpu():
            return cpu_seconds(process.pid), pair.source.cpu(), pair.destination.cpu()
        before, begin = cpu(), time.monotonic()
        while time.monotonic() - begin < options.seconds:
            if path:
                get(path, "gzip")
            time.sleep(pause)
        ours, source, destination = (100 * (now - then) / (time.monotonic() - begin) for then, now in zip(before, cpu()))
        say(f"{label:<28}{ours:23.2f}{source:8.1f}{destination:13.1f}{memory_mib(process.pid, 'VmRSS'):7.0f}")
    for broker in pair.source.brokers:
        end(broker, 0)
    begin = time.monotonic()
    wait_until("a dead source", DEADLINE, lambda: "cluster cannot be reached" in log.read_text(), 0.1)
    say(f"truemirror finds the source dead after {time.monotonic() - begin:.1f} s")
    begin = time.monotonic()
    pair.command("truemirror", "stop", "--all", "--yes", "--wait=false")
    seconds_until(process, log, "stopped", count)
    fenced = time.monotonic() - begin
    seconds_until(process, log, RESTING, count)
    say(f"with a dead source, all are fenced {fenced:.1f} s and STOPPED {time.monotonic() - begin:.1f} s after the command")
