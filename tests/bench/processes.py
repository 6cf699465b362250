"""Starts, measures and ends the programs of a benchmark."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
TICKS = os.sysconf("SC_CLK_TCK")
DEADLINE = 600

processes = []
given_ports = set()


def main(options, work):
    """Does the work of a benchmark in a directory of its own; brokers and copiers end with it."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    directory = Path(options.dir or REPOSITORY / "target/bench") / f"run-{os.getpid()}"
    directory.mkdir(parents=True)
    failed = True
    try:
        work(options, directory)
        failed = False
    finally:
        kill_all()
        if failed or options.keep:
            print(f"logs and data: {directory}", file=sys.stderr)
        else:
            shutil.rmtree(directory)


def build(options):
    """The programs by their names; for MirrorMaker 2 its class path."""
    target = Path(options.built or Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")) / "release").resolve()
    if not options.built:
        checked(["cargo", "build", "--release", "--locked", "--quiet", "--features", "bench", "--bins"])
    peer = fetch_mirrormaker() if {"mm2", "mm2-tls"} & set(options.only) else None
    return {"limit": target / "replay", "holes": target / "holes", "truemirror": options.binary or target / "truemirror",
            "mm2": peer and f"{peer}/*", "before": options.before}


def fetch_mirrormaker():
    """Returns the directory with the jars of MirrorMaker 2."""
    jars = HERE / "target/mm2"
    stamp = (HERE / "pom.xml").read_text()
    if not ((jars / "stamp").is_file() and (jars / "stamp").read_text() == stamp):
        shutil.rmtree(jars, ignore_errors=True)
        checked(["mvn", "-q", "-B", "-f", HERE / "pom.xml", "dependency:copy-dependencies", "-DincludeScope=runtime",
                 f"-DoutputDirectory={jars}"])
        (jars / "stamp").write_text(stamp)
    return jars


def add_shared_arguments(parser):
    parser.add_argument("--built", help="directory with programs that are built already (default: build a release)")
    parser.add_argument("--binary", help="truemirror to measure (default: built from this repository)")
    parser.add_argument("--before", help="another truemirror program to compare with")
    parser.add_argument("--truemirror-config", help="a file with more lines for truemirror.toml")
    parser.add_argument("--kafka-version", default=os.environ.get("TRUEMIRROR_KAFKA_VERSION", "4.4.0"))
    parser.add_argument("--dir", help="where data goes (default target/bench); /dev/shm takes the disk out of the picture")
    parser.add_argument("--keep", action="store_true", help="keep logs and data")


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def compile_seconds(pid):
    """The CPU time of a JVM's compiler threads."""
    seconds = 0
    for task in Path(f"/proc/{pid}/task").iterdir():
        # A thread can end meanwhile.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if "Compiler" in (task / "comm").read_text():
                seconds += cpu_seconds(f"{pid}/task/{task.name}")
    return seconds


def stolen_seconds():
    """The time that the host of a virtual machine has kept its cores waiting."""
    return int(Path("/proc/stat").read_text().split()[8]) / TICKS


def memory_mib(pid, field="VmHWM"):
    return int(re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())[1]) / 1024


def start(arguments, log, with_input=False, with_output=False):
    # In a group of its own: Ctrl-C reaches this script alone, which ends it.
    process = subprocess.Popen([str(argument) for argument in arguments], process_group=0, cwd=REPOSITORY,
                               stdin=subprocess.PIPE if with_input else subprocess.DEVNULL,
                               stdout=subprocess.PIPE if with_output else log.open("wb"),
                               stderr=log.open("wb") if with_output else subprocess.STDOUT)
    processes.append(process)
    return process


def end(process, patience):
    if process.poll() is None and patience:
        process.terminate()
        try:
            process.wait(patience)
        except subprocess.TimeoutExpired:
            pass
    process.kill()
    process.wait()
    if process in processes:
        processes.remove(process)


def kill_all():
    for process in reversed(processes):
        end(process, 0)


def free_ports(count):
    """Never returns a port twice: the system offers it again as long as its program has not started."""
    ports = []
    while len(ports) < count:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        if port not in given_ports:
            given_ports.add(port)
            ports.append(port)
    return ports


def wait_until(what, seconds, done, pause):
    """Returns the first true result of `done`."""
    until = time.monotonic() + seconds
    while not (result := done()):
        assert time.monotonic() < until, f"{what}: not ready within {seconds} s"
        time.sleep(pause)
    return result


def checked(arguments):
    done = subprocess.run([str(argument) for argument in arguments], cwd=REPOSITORY, text=True, stdout=subprocess.PIPE)
    if done.returncode != 0:
        sys.exit(f"failed with {done.returncode}: {' '.join(map(str, arguments))}\n{done.stdout}")
    return done.stdout


def say(line):
    print(line, flush=True)
