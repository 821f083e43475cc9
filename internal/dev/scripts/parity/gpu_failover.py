"""Runs a job on three replicas and four workers that share GPU 0, and kills a worker and then the leader.

    python3 gpu_failover.py DPT STEPS MODEL JOB_FLAG...

It fails unless the surviving replicas end with the digest of one undisturbed worker.
"""

import contextlib
import json
import os
import pathlib
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from typing import Any

REPLICAS = ["r1", "r2", "r3"]
WORKERS = ["w1", "w2", "w3", "w4"]


class Cluster:
    def __init__(self, dpt: str, work: pathlib.Path) -> None:
        self.dpt = dpt
        self.work = work
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.env = dict(os.environ, DPT_SECRET=secrets.token_hex(32))
        self.env["DPT_TOKEN"] = self.output("token", "generate").strip()
        addresses = free_addresses(2 * len(REPLICAS))
        self.listen = dict(zip(REPLICAS, addresses[::2]))
        self.peers = ",".join(f"{name}={address}" for name, address in zip(REPLICAS, addresses[1::2]))
        self.coord = "--coord=" + ",".join(self.listen.values())
        for program in "dpt-coord", "dpt-worker":
            (work / program).symlink_to(dpt)

    def output(self, *arguments: str) -> str:
        return subprocess.check_output([self.dpt, *arguments], env=self.env, text=True)

    def start(self, model: str, job: list[str]) -> None:
        for name in REPLICAS:
            self.launch(name, self.env, "dpt-coord", f"--id={name}", f"--peers={self.peers}",
                        f"--listen={self.listen[name]}", f"--nodes={len(WORKERS)}", f"--min-nodes={len(WORKERS) - 1}",
                        f"--out={self.work / name}", *job)
        without_secret = {key: value for key, value in self.env.items() if key != "DPT_SECRET"}
        for name in WORKERS:
            self.launch(name, without_secret, "dpt-worker", self.coord, "--gpu=0", f"--model={model}")

    def launch(self, name: str, env: dict[str, str], program: str, *flags: str) -> None:
        with (self.work / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen([self.work / program, *flags], env=env, stdout=log, stderr=log)

    def steps(self) -> list[dict[str, Any]]:
        """Returns the committed steps."""
        paths = self.work.glob("r?/metrics.jsonl")
        lines = max((path.read_text().split("\n")[:-1] for path in paths), key=len, default=[])
        return [json.loads(line) for line in lines]

    def await_step(self, step: int, workers: int) -> None:
        """Waits until that many workers have computed a step from the given one on."""
        while not any(s["workers"] == workers for s in self.steps()[step - 1:]):
            for name, process in self.processes.items():
                if process.poll() is not None:
                    sys.exit(f"{name} has exited with {process.returncode} before step {step} on {workers} workers")
            time.sleep(0.02)

    def leader(self) -> str:
        rows = [line.split() for line in self.output("coord", "list", self.coord).splitlines()]
        return next(name for name in REPLICAS if any(name in row and "leader" in row for row in rows))

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()
        print(f"Killed {name} after step {len(self.steps())}.", flush=True)

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]


def digest_of(run: pathlib.Path) -> str:
    return str(json.loads((run / "job.json").read_text())["state_digest"])


def disturbed_digests(cluster: Cluster, steps: int) -> dict[str, str]:
    cluster.await_step(steps // 8 + 1, len(WORKERS))
    cluster.kill(WORKERS[-1])
    cluster.await_step(steps // 4 + 1, len(WORKERS) - 1)
    cluster.kill(cluster.leader())
    before = cluster.steps()[-1]

    for name, process in cluster.processes.items():
        if process.wait() != 0:
            sys.exit(f"{name} has exited with {process.returncode}")
    if cluster.steps()[-1]["generation"] == before["generation"]:
        sys.exit("the job was over before the leader died, so it needs more steps")
    return {name: digest_of(cluster.work / name) for name in REPLICAS if name in cluster.processes}


def main() -> None:
    dpt, steps, model, *flags = sys.argv[1:]
    job = [f"--model={model}", f"--steps={steps}", f"--eval-every={steps}", *flags]
    with tempfile.TemporaryDirectory() as temporary:
        work = pathlib.Path(temporary)
        try:
            with contextlib.closing(Cluster(dpt, work)) as cluster:
                cluster.start(model, job)
                digests = disturbed_digests(cluster, int(steps))
        except BaseException:
            for log in sorted(work.glob("*.log")):
                print(f"\n{log.name}:\n{log.read_text(errors='replace')}")
            raise

        subprocess.run([dpt, "train", "--gpus=1", "--quiet", f"--out={work / 'alone'}", *job],
                       stdout=subprocess.DEVNULL, check=True)
        digests["one undisturbed worker"] = digest_of(work / "alone")

    for name, digest in digests.items():
        print(f"{digest[:16]} {name}")
    if len(set(digests.values())) > 1:
        sys.exit("the digests differ")


if __name__ == "__main__":
    main()
