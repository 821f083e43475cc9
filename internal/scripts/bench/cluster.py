"""Runs the cluster benchmarks of BENCHMARKS.md and appends to their result files.

Requires root, iproute2, internal/scripts/requirements.txt, and the programs and process.test in bin/.
"""

import argparse
import concurrent.futures
import contextlib
import ctypes
import datetime
import itertools
import json
import multiprocessing
import os
import pathlib
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[3]
RESULTS = ROOT / "docs/results/cluster"
BIN = ROOT / "bin"
HELPER = [BIN / "process.test", "-test.run=^TestBenchmarkHelper$"]
REPLICAS = 3
LAN_MS = 0.2  # The router adds no delay at this setting, because forwarding takes about as long.
WARMUP = 4


def address(host):
    return f"10.77.0.{host + 1}"


def write_inputs(directory):
    """Writes a data set and a placeholder checkpoint that has T5-Large's hidden size."""
    import transformers

    config = transformers.T5Config(vocab_size=384, d_model=1024, d_kv=16, d_ff=16, num_layers=1, num_heads=1,
                                   decoder_start_token_id=0)
    transformers.set_seed(1)
    transformers.T5ForConditionalGeneration(config).save_pretrained(directory / "model")
    (directory / "model/tokenizer_config.json").write_text('{"tokenizer_class": "ByT5Tokenizer"}')
    (directory / "CB").mkdir()
    rows = ({"idx": i, "premise": f"{i:04} " * 40, "hypothesis": "h", "label": "neutral"} for i in range(256))
    (directory / "CB/train.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


class Cluster(contextlib.ExitStack):
    """Owns one network namespace per replica and worker, and the processes that run in them."""

    def __init__(self, workers, rtt_ms, args):
        super().__init__()
        self.workers, self.args = workers, args
        self.dir = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.log = self.enter_context(open(self.dir / "log", "a"))
        delay = rtt_ms / 2 if rtt_ms > LAN_MS else 0
        router = self.enter_context(subprocess.Popen(
            HELPER + ["-bench.role=router", f"-bench.hosts={REPLICAS + workers}", f"-bench.delay={delay}ms",
                      f"-bench.loss={args.loss}", f"-bench.nat={workers if args.nat else 0}"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.namespaces = json.loads(router.stdout.readline())
        for host in range(len(self.namespaces)):
            with self.on(host):
                subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=(
                    f"link set dpt0 mtu {args.mtu}\nroute replace 10.77.0.0/24 dev dpt0 congctl {args.tcp}\n"))

    @contextlib.contextmanager
    def on(self, host):
        """Enters a host's network namespace, which new sockets and processes inherit."""
        def enter(file):
            if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0) != 0:
                raise OSError(ctypes.get_errno(), "setns")

        with open("/proc/thread-self/ns/net") as home, open(self.namespaces[host]) as target:
            enter(target)
            try:
                yield
            finally:
                enter(home)

    def ping_ms(self):
        """Returns the median round-trip time between two hosts."""
        ends, times = [], []
        for host in (0, 1):
            with self.on(host):
                ends.append(self.enter_context(socket.socket(type=socket.SOCK_DGRAM)))
                ends[host].bind((address(host), 9))
        for _ in range(5):
            start = time.monotonic()
            for host in (0, 1):
                ends[1 - host].sendto(b"x", (address(host), 9))
                ends[host].recv(1)
            times.append(1000 * (time.monotonic() - start))
        return round(statistics.median(times), 2)

    def start(self, host, command):
        with self.on(host):
            process = self.enter_context(subprocess.Popen(command, stdout=self.log, stderr=self.log))
        self.callback(process.kill)
        return process

    def fork(self, host, function, *args, **environment):
        def run():
            os.dup2(self.log.fileno(), 2)
            os.environ.update(environment, GLOO_SOCKET_IFNAME="dpt0", OMP_NUM_THREADS="1")
            function(*args)

        process = multiprocessing.get_context("fork").Process(target=run)
        with self.on(host):
            process.start()
        self.callback(process.join)
        self.callback(process.terminate)

    def start_replicas(self, steps, micro_batches, algorithm):
        certs, inputs = self.dir / "certs", BIN / "cluster-benchmark"
        if not inputs.exists():
            write_inputs(inputs)
        subprocess.run([BIN / "dpt", "certs", "--out", certs, "--role=replica,worker,user",
                        *map(address, range(len(self.namespaces)))], check=True, capture_output=True)
        peers = ",".join(f"c{i}={address(i)}:7071" for i in range(REPLICAS))
        for i in range(REPLICAS):
            self.start(i, [
                BIN / "dpt-coord", f"--id=c{i}", f"--peers={peers}", f"--listen={address(i)}:7070",
                f"--tls-cert={certs}/{address(i)}.pem", f"--tls-key={certs}/{address(i)}-key.pem",
                f"--tls-ca={certs}/ca.pem", f"--out={self.dir}/out{i}", f"--nodes={self.workers}",
                f"--model={inputs}/model", f"--data={inputs}", "--task=cb", "--recipe=paper", "--eval-every=-1",
                f"--steps={steps}", f"--batch-size={2 * micro_batches}", "--micro-batch=2",
                f"--allreduce={algorithm}"])

    def start_worker(self, rank, delay_ms):
        return self.start(REPLICAS + rank, HELPER + [
            "-bench.role=worker", f"-bench.host={address(REPLICAS + rank)}", f"-bench.delay={delay_ms}ms",
            f"-bench.certs={self.dir}/certs",
            "-bench.coord=" + ",".join(f"{address(i)}:7070" for i in range(REPLICAS))])

    def follow(self, steps, timeout=90):
        """Yields the records of all steps so far at each poll, until there are enough."""
        path, records, latest = self.dir / "out0/metrics.jsonl", [], time.monotonic()
        while len(records) < steps:
            time.sleep(0.05)
            for line in path.read_text().split("\n")[len(records):-1] if path.exists() else []:
                latest = time.monotonic()
                records.append(json.loads(line) | {"time": latest, "cpu": busy_seconds()})
            if time.monotonic() > latest + timeout:
                raise SystemExit(f"no step for {timeout} s:\n" + (self.dir / "log").read_text()[-4000:])
            yield records[:steps]


def busy_seconds():
    """Returns the CPU time that the whole machine has used."""
    user, nice, system, _, _, irq, softirq = map(int, pathlib.Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def import_ddp():
    """Imports PyTorch, including the modules that it loads lazily, so that forked ranks share it."""
    import ddp

    ddp.torch.set_num_threads(1)
    ddp.torch.optim.AdamW(ddp.Prompt().parameters()).step()
    return ddp


def measure_scaling(args, compute_ms, rtt_ms, workers, system):
    steps = WARMUP + (6 if compute_ms >= 1000 or rtt_ms >= 80 else 30)
    ddp = import_ddp() if system == "ddp" else None
    with Cluster(workers, rtt_ms, args) as c:
        ping = None if args.loss else c.ping_ms()
        # The job is longer than the measurement, so that its shutdown is not measured.
        if ddp:
            (c.dir / "out0").mkdir()
            for rank in range(workers):
                c.fork(REPLICAS + rank, ddp.train, c.dir / "out0", 2 * steps, compute_ms / 1000, RANK=str(rank),
                       WORLD_SIZE=str(workers), MASTER_ADDR=address(REPLICAS), MASTER_PORT="29500")
        else:
            c.start_replicas(2 * steps, workers, system)
            for rank in range(workers):
                c.start_worker(rank, compute_ms)
        *_, records = c.follow(steps)
    first, last = records[WARMUP - 1], records[-1]
    return {
        "system": system, "workers": workers, "compute_ms": compute_ms, "rtt_ms": rtt_ms, "ping_ms": ping,
        "mtu": args.mtu, "tcp": args.tcp, "loss": args.loss, "nat": args.nat,
        "min_workers": min(r["workers"] for r in records), "digest": last["state_digest"][:16],
        "cpu_ms": round(1000 * (last["cpu"] - first["cpu"]) / (steps - WARMUP)),
        "steps_ms": [round(1000 * r["seconds"], 1) for r in records[WARMUP:]],
    }


def measure_preemption(args, system, kills):
    """Trains with four workers and 1 s steps, and kills one worker per minute from second 30."""
    steps, killed = WARMUP + 60 * args.minutes, []
    with Cluster(4, LAN_MS, args) as c:
        if system == "dpt":
            c.start_replicas(steps, 8, "auto")
            workers = [c.start_worker(rank, 500) for rank in range(4)]
        else:
            (c.dir / "out0").mkdir()
            import_ddp()
            from torch.distributed import run

            fork = ["--start-method=fork", "--run-path"] if system == "torchrun-fork" else []
            c.fork(REPLICAS, run.main, [
                "--standalone", "--local-addr=127.0.0.1", "--nproc-per-node=4", "--max-restarts=100", *fork,
                str(ROOT / "internal/scripts/bench/ddp.py"), str(c.dir / "out0"), str(steps), "1", "--checkpoint"])
        for records in c.follow(steps):
            if len(records) < WARMUP or len(killed) == kills:
                continue
            elapsed = time.monotonic() - records[WARMUP - 1]["time"]
            if elapsed < 30 + 60 * len(killed):
                continue
            killed.append(round(elapsed, 2))
            rank = 1 + len(killed) % 3
            if system == "dpt":
                workers[rank].kill()
                workers[rank] = c.start_worker(rank, 500)
            else:
                os.kill(int((c.dir / f"out0/pid{rank}").read_text()), signal.SIGKILL)
    return {"system": system, "kills": killed, "digest": records[-1]["state_digest"][:16],
            "times": [round(r["time"] - records[WARMUP - 1]["time"], 2) for r in records[WARMUP:]]}


def measure_speedup(superglue, workers, jobs):
    """Trains T5-Small on WiC with the fast recipe and single-threaded local workers.

    Concurrent jobs never communicate, so they show how much the cores slow each other down.
    """
    def train(_):
        with tempfile.TemporaryDirectory() as out:
            subprocess.run([BIN / "dpt", "train", "--model=google-t5/t5-small", "--recipe=fast", "--task=wic",
                            f"--data={superglue}", f"--steps={WARMUP + 20}", "--eval-every=-1", "--threads=1",
                            f"--nodes={workers}", f"--out={out}"], check=True, capture_output=True)
            return [json.loads(line) for line in open(f"{out}/metrics.jsonl")]

    with concurrent.futures.ThreadPoolExecutor(jobs) as pool:
        runs = list(pool.map(train, range(jobs)))
    return {"workers": workers, "jobs": jobs, "digest": runs[0][-1]["state_digest"][:16],
            "steps_ms": [round(1000 * r["seconds"], 1) for records in runs for r in records[WARMUP:]]}


def measurements(args):
    for cell in args.cells:
        for fields in itertools.product(*(field.split(",") for field in cell.split(":"))):
            if args.benchmark == "scaling":
                yield measure_scaling(args, int(fields[0]), float(fields[1]), int(fields[2]), fields[3])
            elif args.benchmark == "speedup":
                yield measure_speedup(fields[0], *map(int, fields[1].split("x")))
            else:
                yield measure_preemption(args, fields[0], int(fields[1]))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("benchmark", choices=["scaling", "speedup", "preemption"])
    parser.add_argument("cells", nargs="+", help=(
        "measure COMPUTE_MS:RTT_MS:WORKERS:auto|direct|doubling|ring|ddp for scaling, SUPERGLUE_DIR:WORKERSxJOBS "
        "for speedup, or dpt|torchrun|torchrun-fork:KILLS for preemption; each field may be a comma-separated list"))
    parser.add_argument("--mtu", type=int, default=1500, help="set the MTU, up to 9000")
    parser.add_argument("--tcp", default="cubic", help="set the congestion control algorithm")
    parser.add_argument("--loss", type=float, default=0, help="drop this share of the packets")
    parser.add_argument("--nat", action="store_true", help="drop inbound connections to all workers")
    parser.add_argument("--minutes", type=int, default=3, help="set the length of a preemption run")
    parser.add_argument("--out", type=pathlib.Path, default=RESULTS, help="append the results in this directory")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for result in measurements(args):
        line = json.dumps({"date": str(datetime.date.today())} | result)
        print(line, flush=True)
        with open(args.out / f"{args.benchmark}.jsonl", "a") as f:
            print(line, file=f)


if __name__ == "__main__":
    main()
