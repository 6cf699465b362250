"""Small clients that measure latency while a copier works. Each has a process of its own."""

import multiprocessing
import time

from protocol import Client, small_batch


class Probe:
    """Collects the samples of a generator until `end`."""

    def __init__(self, samples):
        context = multiprocessing.get_context("fork")
        self.done, self.results = context.Event(), context.Queue()
        context.Process(target=self.collect, args=[samples], daemon=True).start()

    def collect(self, samples):
        found = []
        for sample in samples:
            found.append(sample)
            if self.done.is_set():
                break
        self.results.put(found)

    def end(self):
        self.done.set()
        return self.results.get(timeout=60)


def producer(port, topic, per_second):
    """Yields when each record was due, and the seconds until its acknowledgement. So a stall counts for all records that it delays."""
    client, batch, due = Client(port), small_batch(), time.monotonic()
    while True:
        due += 1 / per_second
        time.sleep(max(0, due - time.monotonic()))
        client.produce(topic, 0, batch)
        yield due, time.monotonic() - due


def consumer(port, topic, offset):
    """Yields the offsets of each answer, and when they came."""
    client = Client(port)
    while True:
        first, offset = offset, client.poll(topic, offset)
        yield range(first, offset), time.monotonic()


def milliseconds(seconds, share):
    """A percentile."""
    return 1000 * sorted(seconds)[int(len(seconds) * share)]
