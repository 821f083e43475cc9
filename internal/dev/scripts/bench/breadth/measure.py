"""Measures the CPU time and the peak memory of commands, servers and functions."""

import contextlib
import ctypes
import dataclasses
import http.client
import itertools
import json
import multiprocessing.connection
import os
import pathlib
import resource
import socket
import subprocess
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from typing import NoReturn

ROUNDS = 3  # The systems take turns, because a machine's speed drifts. The least time of each counts.

Command = Sequence[object]
# A Peer loads what it needs, and returns the work to measure.
Peer = Callable[[], Callable[[], object]]


@dataclasses.dataclass
class Cost:
    seconds: float  # User and system time.
    megabytes: float  # The peak resident memory of the whole process.


# A Trial runs once for each item, ROUNDS times in all. The item is its least cost so far.
Trial = Iterator[Cost]


def least(costs: Iterator[Cost]) -> Trial:
    return itertools.accumulate(costs, lambda a, b: min(a, b, key=lambda cost: cost.seconds))


def per(count: int, trial: Trial) -> Trial:
    return (Cost(cost.seconds / count, cost.megabytes) for cost in trial)


def wait(pid: int, what: object) -> Cost:
    _, status, usage = os.wait4(pid, 0)
    if status != 0:
        raise SystemExit(f"{what} failed; see {pathlib.Path('stderr').resolve()}")
    return Cost(usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6)


def start(command: Command) -> subprocess.Popen[bytes]:
    with open("stdout", "w") as out, open("stderr", "w") as err:
        return subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=out, stderr=err)


def once(command: Command) -> Cost:
    process = start(command)
    return wait(process.pid, command)


def whole(command: Command) -> Trial:
    """Measures a process from its start to its end."""
    return least(once(command) for _ in range(ROUNDS))


def marginal(large: Command, minimal: Command) -> Trial:
    """Measures the work that a large input adds to a minimal one."""
    larger, smaller = whole(large), whole(minimal)
    for _ in range(ROUNDS):
        once(minimal)  # In a virtual machine, the first process after a pause pays far more for its pages.
        cost = next(larger)
        yield Cost(cost.seconds - next(smaller).seconds, cost.megabytes)


def warm(peer: Peer) -> Trial:
    """Measures a peer's work without its loading. It runs in a new process, so that its memory is its own."""
    return least(runs_of(peer))


def runs_of(peer: Peer) -> Iterator[Cost]:
    near, far = multiprocessing.Pipe()
    pid = os.fork()
    if pid == 0:
        near.close()
        run_on_request(peer, far)
    far.close()

    try:
        for _ in range(ROUNDS):
            near.send(None)
            yield near.recv()
    except (EOFError, ConnectionError):
        pass  # wait reports it.
    wait(pid, peer)


def run_on_request(peer: Peer, requests: multiprocessing.connection.Connection) -> NoReturn:
    try:
        keep_freed_memory()
        work = peer()
        work()  # The first run compiles kernels.
        for _ in range(ROUNDS):
            requests.recv()
            seconds = process_time(work)
            requests.send(Cost(seconds, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / 1e6))
    except BaseException:
        pathlib.Path("stderr").write_text(traceback.format_exc())
        os._exit(1)
    os._exit(0)


def process_time(work: Callable[[], object]) -> float:
    began = time.process_time()
    work()
    return time.process_time() - began


def keep_freed_memory() -> None:
    """Does as dpt does. Otherwise PyTorch would spend much of its time in page faults."""
    m_trim_threshold, m_mmap_max = -1, -4
    ctypes.CDLL(None).mallopt(m_trim_threshold, -1)
    ctypes.CDLL(None).mallopt(m_mmap_max, 0)


def served(command: Callable[[int], Command], path: str, bodies: Sequence[object]) -> Trial:
    """Measures a server's work for one client, per request. command receives a free port."""
    return least(serve_once(command, path, bodies) for _ in range(ROUNDS))


@dataclasses.dataclass
class Server:
    process: subprocess.Popen[bytes]
    port: int

    def post(self, path: str, body: object) -> None:
        """Waits until the server is ready, and requires it to answer."""
        while (status := self.try_post(path, body)) == 503 and self.process.poll() is None:
            time.sleep(0.1)
        assert status == 200, f"{self.process.args!r} answered {status}"

    def try_post(self, path: str, body: object) -> int:
        client = http.client.HTTPConnection("127.0.0.1", self.port)
        try:
            client.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            reply = client.getresponse()
        except ConnectionError:
            return 503
        reply.read()
        return reply.status

    def cost(self) -> Cost:
        process = pathlib.Path(f"/proc/{self.process.pid}")
        nanoseconds = sum(int(thread.read_text().split()[0]) for thread in process.glob("task/*/schedstat"))
        kilobytes = int((process / "status").read_text().split("VmHWM:")[1].split()[0])
        return Cost(nanoseconds / 1e9, kilobytes * 1024 / 1e6)


@contextlib.contextmanager
def serving(command: Callable[[int], Command]) -> Iterator[Server]:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    with start(command(port)) as process:
        try:
            yield Server(process, port)
        finally:
            process.terminate()


def serve_once(command: Callable[[int], Command], path: str, bodies: Sequence[object]) -> Cost:
    with serving(command) as server:
        server.post(path, bodies[0])
        before = server.cost()
        for body in bodies:
            server.post(path, body)
        after = server.cost()
    return Cost((after.seconds - before.seconds) / len(bodies), after.megabytes)
