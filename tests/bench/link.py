"""A long way to a broker, on loopback."""

import contextlib
import fcntl
import os
import queue
import socket
import threading
import time

from processes import free_ports

PIECE = 1 << 20


class Link:
    """Delays each request by a whole round trip. Answers stay in the kernel, so the link takes little CPU time."""

    def __init__(self, round_trip=0):
        # Seconds, and the bytes that a connection carries in this time.
        self.round_trip, self.window = round_trip, None
        self.port, self.broker_port = free_ports(2)
        self.listener = socket.create_server(("127.0.0.1", self.port))
        # While this is cleared, no data passes and neither side gets an error, as when a network drops all packets.
        self.is_up = threading.Event()
        self.is_up.set()
        in_background(self.accept)

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            self.is_up.wait()
            try:
                broker = socket.create_connection(("127.0.0.1", self.broker_port))
            except ConnectionError:
                # A follower can come before its leader listens, and then tries again.
                client.close()
                continue

            for end in client, broker:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            requests = queue.SimpleQueue()
            in_background(self.take_requests, client, requests)
            in_background(self.pass_requests, requests, broker)
            in_background(self.pass_answers, broker, client)

    def take_requests(self, client, requests):
        try:
            while data := client.recv(65536):
                requests.put((time.monotonic() + self.round_trip, data))
        finally:
            requests.put(None)

    def pass_requests(self, requests, broker):
        for due, data in iter(requests.get, None):
            time.sleep(max(0, due - time.monotonic()))
            self.is_up.wait()
            broker.sendall(data)
        broker.shutdown(socket.SHUT_RDWR)

    def pass_answers(self, broker, client):
        out, into = os.pipe()
        with open(out), open(into, "w"), contextlib.ExitStack() as at_end:
            # A follower must learn that its leader has gone, as after a takeover.
            at_end.callback(client.shutdown, socket.SHUT_RDWR)
            # Only root can have more than 64 pipes of this size.
            with contextlib.suppress(PermissionError):
                fcntl.fcntl(into, fcntl.F_SETPIPE_SZ, PIECE)
            while count := os.splice(broker.fileno(), into, self.window or PIECE):
                self.is_up.wait()
                pause = self.window and self.round_trip * count / self.window
                while count:
                    count -= os.splice(out, client.fileno(), count)
                if pause:
                    time.sleep(pause)


def in_background(work, *arguments):
    def run():
        # A copier that ends closes its connections.
        with contextlib.suppress(OSError):
            work(*arguments)
    threading.Thread(target=run, daemon=True).start()
