"""Describes the machines of each system in the benchmark, with each peer in its best known configuration."""

import contextlib
import functools
import json
import math
import os
import pathlib
import signal
import subprocess
import sys
import time

from bench.hosts import BIN, HELPER
from bench.preemption import workload

HERE = pathlib.Path(__file__).resolve().parent
PORT, RAFT_PORT = 7070, 7071


class Machine:
    """Runs a command in its own process group, so that a signal reaches everything on the machine."""

    def __init__(self, log, command, disk=None, **environment):
        self.log = log
        self.command = command
        self.disk = disk  # This directory holds the machine's durable state, if it has any.
        self.environment = environment
        self.process = None
        self.start_at = 0
        self.crashed = False

    def supervise(self):
        """Starts the machine when it is due. Like a scheduler, it restarts a failed one at once."""
        if self.process and self.process.poll():
            self.crashed = True
            self.kill(restart_after=0)
        if self.process is None and time.monotonic() >= self.start_at:
            with open(self.log, "a") as log:
                self.process = subprocess.Popen(self.command, stdout=log, stderr=log, start_new_session=True,
                                                env=os.environ | self.environment)

    def send(self, number):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def kill(self, restart_after=math.inf):
        if self.process:
            self.send(signal.SIGKILL)
            self.process.wait()
        self.process = None
        self.start_at = time.monotonic() + restart_after


def write_examples(directory, count):
    """Writes distinct examples in RTE's format."""
    (directory / "RTE").mkdir()
    with open(directory / "RTE/train.jsonl", "w") as file:
        for i in range(count):
            label = "not_entailment" if i % 2 else "entailment"
            print(json.dumps({"idx": i, "premise": f"{i}", "hypothesis": "h", "label": label}), file=file)


class Dpt:
    """Runs dpt with its default timeouts and mutual TLS."""

    def __init__(self, out, model, steps, replicas):
        hosts = [f"127.0.0.{1 + i}" for i in range(replicas + workload.WORKERS)]
        certs = out / "certs"
        subprocess.run([BIN / "dpt", "certs", "--out", certs, "--role=replica,worker,user", *hosts],
                       check=True, capture_output=True)

        # The job is longer than the measurement, so that its last commit is not measured.
        write_examples(out, (steps + 1) * workload.BATCH)
        job = [f"--nodes={workload.WORKERS}", f"--model={model}", f"--data={out}", "--task=rte", "--recipe=paper",
               f"--prompt-length={workload.PROMPT_LENGTH}", f"--bottleneck={workload.RANK}", "--eval-every=-1",
               f"--steps={steps + 1}", f"--batch-size={workload.BATCH}", f"--micro-batch={workload.MICRO_BATCH}"]

        peers = ",".join(f"c{i}={hosts[i]}:{RAFT_PORT}" for i in range(replicas))
        self.servers = []
        for i, host in enumerate(hosts[:replicas]):
            membership = [f"--id=c{i}", f"--peers={peers}"] if replicas > 1 else []
            disk = out / f"out{i}"
            command = [BIN / "dpt-coord", *membership, f"--listen={host}:{PORT}", f"--tls-cert={certs}/{host}.pem",
                       f"--tls-key={certs}/{host}-key.pem", f"--tls-ca={certs}/ca.pem", f"--out={disk}", *job]
            self.servers.append(Machine(out / f"replica{i}.log", command, disk))
        self.metrics = [server.disk / "metrics.jsonl" for server in self.servers]

        worker = [*HELPER, "worker", "-open", f"-certs={certs}",
                  f"-micro={workload.MICRO_BATCH * workload.EXAMPLE_SECONDS:.6f}s",
                  "-coord=" + ",".join(f"{host}:{PORT}" for host in hosts[:replicas])]
        self.workers = [Machine(out / f"worker{i}.log", [*worker, f"-host={host}"])
                        for i, host in enumerate(hosts[replicas:])]

    def coordinator(self):
        """Returns the leader, which is the only replica that has formed a group of workers."""
        leaders = [server for server in self.servers if "generation started" in server.log.read_text()]
        if len(leaders) != 1:
            raise SystemExit(f"got {len(leaders)} leaders before the fault, want 1; repeat the run on an idle machine")
        return leaders[0]


def pytorch_machine(out, model, steps, number, arguments, **environment):
    return Machine(out / f"worker{number}.log", [sys.executable, *arguments], MODEL=model, STEPS=str(steps),
                   MACHINE=str(number), OUT=str(out), HF_HUB_OFFLINE="1", HF_HUB_DISABLE_PROGRESS_BARS="1",
                   OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo", **environment)


class Torchft:
    """Runs a lighthouse, which is torchft's coordinator, and one replica per machine."""

    def __init__(self, out, model, steps):
        lighthouse = [pathlib.Path(sys.executable).with_name("torchft_lighthouse"), f"--bind=127.0.0.1:{PORT}",
                      "--min_replicas=1", "--heartbeat_timeout_ms=1000", "--quorum_tick_ms=20"]
        self.servers = [Machine(out / "lighthouse.log", lighthouse)]
        self.workers = [
            pytorch_machine(out, model, steps, number, [HERE / "train_torchft.py"],
                            TORCHFT_LIGHTHOUSE=f"http://127.0.0.1:{PORT}")
            for number in range(workload.WORKERS)]
        self.metrics = [out / "metrics.jsonl"]

    def coordinator(self):
        return self.servers[0]


class Torchrun:
    """Runs one agent per machine. The first agent hosts the rendezvous."""

    def __init__(self, out, model, steps):
        agent = [HERE / "torchrun_agent.py", "--start-method=fork", "--run-path", "--shutdown-timeout=1",
                 f"--nnodes={workload.WORKERS - 1}:{workload.WORKERS}", "--nproc-per-node=1", "--max-restarts=100",
                 "--rdzv-backend=c10d", f"--rdzv-endpoint=127.0.0.1:{PORT}", "--rdzv-id=job", "--local-addr=127.0.0.1"]
        # With two attempts, live agents miss their heartbeats, and a replacement never joins.
        timeouts = "last_call_timeout=1,keep_alive_interval=1,keep_alive_max_attempt=4"

        self.servers = []
        self.workers = []
        for number in range(workload.WORKERS):
            arguments = [*agent, f"--rdzv-conf=is_host={int(number == 0)},{timeouts}", HERE / "train_torchrun.py"]
            # In the agents' shared store, a restarted rank would find the addresses of the previous attempt.
            self.workers.append(
                pytorch_machine(out, model, steps, number, arguments, TORCH_DISABLE_SHARE_RDZV_TCP_STORE="1"))
        self.metrics = [out / "metrics.jsonl"]

    def coordinator(self):
        return self.workers[0]


SYSTEMS = {
    "dpt": functools.partial(Dpt, replicas=3),
    "dpt-single": functools.partial(Dpt, replicas=1),
    "torchft": Torchft,
    "torchrun": Torchrun,
}
