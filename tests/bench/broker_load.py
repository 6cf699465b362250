"""What the brokers of a cluster pay for a piece of work: their CPU time, and their requests by API."""

import time
from collections import Counter
from dataclasses import dataclass

from clusters import Cluster
from processes import compile_seconds

# Kafka counts each Fetch a second time under one of these names.
KINDS_OF_FETCH = {"FetchConsumer", "FetchFollower"}


@dataclass
class Load:
    seconds: float
    # Without the JVM's compilers, which a broker that has run for long no longer needs.
    cpu_seconds: float
    requests: Counter[str]
    handler_ms: Counter[str]

    @property
    def share_of_core(self) -> float:
        return self.cpu_seconds / self.seconds

    def by_api(self) -> str:
        """Requests per second, and the milliseconds per second that the request handlers spend on them."""
        apis = sorted(self.requests, key=lambda api: -self.handler_ms[api])
        return ", ".join(f"{api} {self.requests[api] / self.seconds:.2f}/s ({self.handler_ms[api] / self.seconds:.0f} ms/s)" for api in apis)


class LoadMeter:
    """Measures from its creation on. Reading the brokers' metrics takes CPU time, which is left out."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.requests, self.handler_ms = self.read_requests()
        self.cpu_seconds, self.began_at = self.read_cpu(), time.monotonic()

    def end(self) -> Load:
        cpu_seconds, seconds = self.read_cpu() - self.cpu_seconds, time.monotonic() - self.began_at
        requests, handler_ms = self.read_requests()
        return Load(seconds, cpu_seconds, requests - self.requests, handler_ms - self.handler_ms)

    def read_cpu(self) -> float:
        return float(self.cluster.cpu() - sum(compile_seconds(broker.pid) for broker in self.cluster.brokers))

    def read_requests(self) -> tuple[Counter[str], Counter[str]]:
        requests: Counter[str] = Counter()
        handler_ms: Counter[str] = Counter()
        for broker in self.cluster.brokers:
            for line in self.cluster.clients().call("requests", broker.pid).splitlines():
                api, count, milliseconds = line.split()
                if api not in KINDS_OF_FETCH:
                    requests[api] += int(count)
                    handler_ms[api] += round(float(milliseconds))
        return requests, handler_ms
