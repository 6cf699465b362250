"""The few Kafka requests that a benchmark sends itself, in versions that 3.9 to 4.4 speak."""

import socket
import struct
import time


class Client:
    """A connection to a broker."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def __del__(self):
        if hasattr(self, "socket"):
            self.socket.close()

    def call(self, api, version, body):
        request = struct.pack(">hhi", api, version, 7) + text("bench") + body
        self.socket.sendall(struct.pack(">i", len(request)) + request)
        answer = self.read(struct.unpack(">i", self.read(4))[0])
        return Answer(answer, 4)

    def read(self, count):
        parts = []
        while count:
            more = self.socket.recv(count)
            if not more:
                raise ConnectionError("closed")
            parts.append(more)
            count -= len(more)
        return b"".join(parts)

    def metadata(self, topic):
        """Ports by broker, and leaders by partition."""
        return self.metadata_with_isr(topic)[:2]

    def metadata_with_isr(self, topic):
        """Like `metadata`, and the in-sync replicas by partition."""
        topics = struct.pack(">i", 0) if topic is None else struct.pack(">i", 1) + text(topic)
        answer = self.call(3, 1, topics)
        brokers = {}
        for _ in range(answer.take("i")):
            node, _host, port, _rack = answer.take("i"), answer.text(), answer.take("i"), answer.text()
            brokers[node] = port
        answer.take("i")
        leaders, isr = {}, {}
        for _ in range(answer.take("i")):
            answer.take("h"), answer.text(), answer.take("b")
            for _ in range(answer.take("i")):
                _error, partition, leader = answer.take("h"), answer.take("i"), answer.take("i")
                leaders[partition] = leader
                _replicas, isr[partition] = ([answer.take("i") for _ in range(answer.take("i"))] for _ in range(2))
        return brokers, leaders, isr

    def create_topic(self, name, partitions, replication_factor, more=()):
        pairs = {"compression.type": "producer", "message.timestamp.type": "CreateTime", **dict(more)}.items()
        configs = b"".join(text(key) + text(value) for key, value in pairs)
        topic = text(name) + struct.pack(">ihi", partitions, replication_factor, 0) + struct.pack(">i", len(pairs)) + configs
        answer = self.call(19, 2, struct.pack(">i", 1) + topic + struct.pack(">ib", 30_000, 0))
        answer.take("i"), answer.take("i"), answer.text()
        error = answer.take("h")
        assert error == 0, f"create {name}: error {error}"

    def delete_topic(self, name):
        answer = self.call(20, 1, struct.pack(">i", 1) + text(name) + struct.pack(">i", 30_000))
        answer.take("i"), answer.take("i"), answer.text()
        error = answer.take("h")
        assert error == 0, f"delete {name}: error {error}"

    def high_watermarks(self, topic, partitions, timestamp=-1):
        """With a timestamp: the first offsets that have this one or a later one."""
        body = struct.pack(">ii", -1, 1) + text(topic) + struct.pack(">i", len(partitions))
        body += b"".join(struct.pack(">iq", partition, timestamp) for partition in partitions)
        answer = self.call(2, 1, body)
        ends = {}
        for _ in range(answer.take("i")):
            answer.text()
            for _ in range(answer.take("i")):
                partition, error, _time, offset = answer.take("i"), answer.take("h"), answer.take("q"), answer.take("q")
                ends[partition] = offset if error == 0 else -1
        return ends

    def produce(self, topic, partition, batch):
        """Appends a batch with acks=all."""
        body = struct.pack(">hhii", -1, -1, 30_000, 1) + text(topic) + struct.pack(">iii", 1, partition, len(batch)) + batch
        answer = self.call(0, 3, body)
        answer.take("i"), answer.text(), answer.take("i"), answer.take("i")
        error = answer.take("h")
        assert error == 0, f"produce to {topic}: error {error}"

    def coordinator(self, group):
        """The port of the broker that coordinates a group, or None while there is none."""
        answer = self.call(10, 0, text(group))
        error, _node, _host, port = answer.take("h"), answer.take("i"), answer.text(), answer.take("i")
        return None if error else port

    def commit(self, group, topic, offset):
        """Commits in partition 0 for a group without members. False if the broker refuses."""
        body = text(group) + struct.pack(">ihqi", -1, 0, -1, 1) + text(topic) + struct.pack(">iiq", 1, 0, offset) + text("")
        return self.call(8, 2, body).data.endswith(b"\0\0")

    def committed(self, group, topic):
        """The commit of a group in partition 0, or -1."""
        answer = self.call(9, 1, text(group) + struct.pack(">i", 1) + text(topic) + struct.pack(">ii", 1, 0))
        answer.take("i"), answer.text(), answer.take("i"), answer.take("i")
        return answer.take("q")

    def poll(self, topic, offset):
        """Waits for records of partition 0 as a consumer does. Returns the next offset."""
        body = struct.pack(">iiiibi", -1, 500, 1, 1 << 24, 0, 1) + text(topic) + struct.pack(">iiqi", 1, 0, offset, 1 << 24)
        answer = self.call(1, 4, body)
        answer.take("i"), answer.take("i"), answer.text(), answer.take("i"), answer.take("i")
        error = answer.take("h")
        assert error == 0, f"fetch from {topic}: error {error}"
        answer.take("q"), answer.take("q"), answer.take("i"), answer.take("i")
        while answer.at < len(answer.data):
            base, length, last_delta = struct.unpack_from(">qi11xi", answer.data, answer.at)
            offset, answer.at = base + last_delta + 1, answer.at + 12 + length
        return offset


class Answer:
    def __init__(self, data, at):
        self.data, self.at = data, at

    def take(self, kind):
        value = struct.unpack_from(">" + kind, self.data, self.at)[0]
        self.at += struct.calcsize(">" + kind)
        return value

    def text(self):
        length = self.take("h")
        value = None if length < 0 else self.data[self.at:self.at + length]
        self.at += max(length, 0)
        return value


def text(value):
    value = value.encode()
    return struct.pack(">h", len(value)) + value


def small_batch():
    """A batch with a record of 50 bytes."""
    record = bytes([112, 0, 0, 0, 1, 100]) + b"x" * 50 + b"\0"
    now = int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + record
    crc = 0xFFFFFFFF
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc ^ 0xFFFFFFFF) + body
