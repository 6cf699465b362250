"""The measurements of tests/bench/run, a function for each kind of traffic."""

import os
import time
import urllib.request

from clusters import TOPIC, produce
from copies import Pair, Result
from link import Link
from probes import Probe, consumer, milliseconds, producer
from processes import DEADLINE, checked, cpu_seconds, end, memory_mib, say, stolen_seconds, wait_until
from protocol import Client, small_batch

# The partitions of each idle topic.
WIDTH = 50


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
    return medians


def throughput(options, directory):
    pair = Pair(options, directory)
    pair.fill()
    medians = table(options.runs, {name: lambda name=name: pair.copy(name) for name in options.only})
    for name, result in medians.items():
        brokers = result.source_cpu + result.destination_cpu
        say(f"{name}: the brokers have {brokers / (brokers + result.cpu):.2f} of the CPU time that the copy uses, and "
            f"{result.rate * brokers / 1000 / os.cpu_count():.2f} of all cores")
    ratios(medians)


def ratios(medians):
    if ours := medians.pop("truemirror", None):
        for name, other in medians.items():
            say(f"truemirror / {name}: throughput {ours.rate / other.rate:.2f}, CPU per GB {ours.cpu / other.cpu:.2f}, "
                f"peak memory {ours.peak / other.peak:.2f}")


def wan(options, directory):
    link = Link()
    pair = Pair(options, directory, link)
    pair.fill()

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
    beside_a_producer(options, pair, pair.fill, pair.copy)


def outage(options, directory):
    assert not {"limit", "mm2"} & set(options.only), "only truemirror can continue this copy; remove limit and mm2 from --only"
    pair = Pair(options, directory, fills=2 + options.runs * len(options.only))
    pair.source.create_topic(TOPIC, options.partitions, 1)
    pair.destination.create_topic(TOPIC, options.partitions, options.brokers)

    def copy(name):
        pair.topic = produce(options, pair.source, directory)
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


def latency(options, directory):
    pair = Pair(options, directory)
    say(f"{'added latency':<22}  median ms   p99 ms   p99 ms of a producer at the source")
    for name in options.only:
        topic = f"latency-{name}"
        pair.source.create_topic(topic, options.partitions, 1)
        pair.destination.create_topic(topic, options.partitions, options.brokers)
        there, here = pair.source.leader(topic), pair.destination.leader(topic)
        process, _ = pair.start(name, topic)
        consumers = [Probe(consumer(port, topic, 0)) for port in (there, here)]
        # Brokers that still compile their code answer late.
        client, batch, first = Client(there), small_batch(), 60_000
        for _ in range(first):
            client.produce(topic, 0, batch)
        ends = pair.destination.ends(options.partitions, topic)
        wait_until("the copy", DEADLINE, lambda: ends.look()[0] >= first, 0.1)
        writer = Probe(producer(there, topic, 500))
        time.sleep(options.seconds)
        written = [took for _, took in writer.end()]
        wait_until("the copy", DEADLINE, lambda: ends.look()[0] >= first + len(written), 0.1)
        seen, copied = ({offset: at for offsets, at in probe.end() for offset in offsets} for probe in consumers)
        added = [copied[offset] - at for offset, at in seen.items() if offset >= first]
        end(process, 15)
        pair.expect_equal(topic)
        say(f"{name:<22}{milliseconds(added, 0.5):11.1f}{milliseconds(added, 0.99):9.1f}{milliseconds(written, 0.99):9.1f}")


def idle(options, directory):
    pair = Pair(options, directory, source_brokers=options.brokers)
    topics = [f"idle-{number}" for number in range(max(1, options.partitions // WIDTH))]
    count = len(topics) * WIDTH
    clients, batch, begin = {port: Client(port) for port in pair.source.ports}, small_batch(), time.monotonic()
    for topic in topics:
        pair.source.create_topic(topic, WIDTH, 1)
    say(f"limit: the source created {count} partitions in {time.monotonic() - begin:.1f} s")
    for topic in topics:
        ports, leaders = clients[pair.source.ports[0]].metadata(topic)
        for partition, leader in leaders.items():
            clients[ports[leader]].produce(topic, partition, batch)
    process, log = pair.start("truemirror", "idle-.*")

    def seconds_until(word, times):
        def is_logged():
            assert process.poll() is None, f"truemirror ended; see {log}"
            return log.read_text().count(f": {word} mirror=") >= times
        begin = time.monotonic()
        wait_until(f"{times} lines with {word}", DEADLINE, is_logged, 0.1)
        return time.monotonic() - begin

    def get(path, encoding="identity"):
        request = urllib.request.Request(f"http://127.0.0.1:{pair.http_port}{path}", headers={"Accept-Encoding": encoding})
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60).read()
    say(f"all are MIRRORING after {seconds_until('mirroring', count):.1f} s; truemirror used {cpu_seconds(process.pid):.1f} CPU s")
    pair.expect_equal("idle-.*")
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
    checked([pair.programs["truemirror"], "stop", "--server", f"127.0.0.1:{pair.listener_port}", "--mirror", pair.mirror, "--all",
             "--yes"])
    seconds_until("stopped", count)
    fenced = time.monotonic() - begin
    seconds_until("partition is paused or stopped, truemirror copies nothing into it", count)
    say(f"with a dead source, all are fenced {fenced:.1f} s and STOPPED {time.monotonic() - begin:.1f} s after the command")
