"""A Java program that lives as long as the benchmark, so that the JVM starts and compiles once."""

import threading
from pathlib import Path

from processes import DEADLINE, start


class Resident:
    """Sends each command as a line with tabs between its words. An empty line ends the response."""

    def __init__(self, command: list[object], log: Path) -> None:
        self.log = log
        self.process = start(command, log, with_input=True, with_output=True)

    def call(self, *words: object) -> str:
        self.send(*words)
        return self.receive(str(words[0]), DEADLINE)

    def send(self, *words: object) -> None:
        self.process.stdin.write("\t".join(map(str, words)).encode() + b"\n")
        self.process.stdin.flush()

    def receive(self, command: str, seconds: int) -> str:
        deadline = threading.Timer(seconds, self.process.kill)
        deadline.start()
        try:
            response = bytearray()
            while (line := self.process.stdout.readline()) != b"\n":
                assert line, f"{command} failed, or took more than {seconds} s; see {self.log}"
                response += line
            return response.decode()
        finally:
            deadline.cancel()
