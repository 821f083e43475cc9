"""Runs the benchmarks of docs/results/cluster and appends to their result files.

Requires root, iproute2, internal/dev/scripts/README.md, and the programs and benchhost in bin/.
BIN names another directory. Run the calibration before the scaling benchmark, which uses it.
"""

import argparse
import collections
import contextlib
import dataclasses
import datetime
import functools
import hashlib
import itertools
import json
import pathlib
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from bench.hosts import BIN, REPLICAS, ROOT, Cluster, Link, address, model_digest

RESULTS = ROOT / "docs/results/cluster"
MODEL = "google-t5/t5-base"
STEPS = 36
# DDP does not adapt to its workers and links, so it skips most of the steps that are not measured.
DDP_FIRST_STEP = 18

# On a dilated network, passes and transfers take this many times as long, and the measured times are
# divided by it. Sixteen workers on two cores then have the equivalent of one core each.
DILATION = 8

# These are the links of the workers. The replicas have the same delay and 1 Gbit/s.
LAN = Link(down_mbit=1000, up_mbit=1000)
WAN = Link(delay_ms=10, down_mbit=100, up_mbit=10)
NETWORKS = {
    "lan": LAN,
    "wan": WAN,
    "wan-loss": dataclasses.replace(WAN, loss=0.01),
    "wan-nat": dataclasses.replace(WAN, nat=True),
    "lan-dilated": Link(down_mbit=1000 / DILATION, up_mbit=1000 / DILATION),
    "wan-dilated": Link(WAN.delay_ms * DILATION, WAN.down_mbit / DILATION, WAN.up_mbit / DILATION,
                        buffer_ms=WAN.buffer_ms * DILATION),
}

# These are the shapes of the default adapters of MODEL, for DDP.
DIM, PROMPT_LENGTH, RANK, LORA_PARAMETERS = 768, 20, 8, 884_736
SUBLAYERS, PER_LAYER_LENGTH, PER_LAYER_RANK = 36, 32, 16

# The method "slow-link" is per-layer DPT with smaller prompts, whose steps are faster but learn less.
SLOW_LINK_LENGTH, SLOW_LINK_RANK = 10, 4
PER_LAYER_METHODS = "per-layer", "slow-link"

# The cell "headline" stands for these, so that every figure in the README can come from one run.
HEADLINE = [
    "dpt,per-layer,slow-link,lora:lan:1:auto,ddp",
    "per-layer,slow-link:wan-dilated:16:auto",
    "dpt,per-layer,slow-link:wan:16:auto,ddp,ddp-fp16,ddp-powersgd",
    "lora:wan:16:auto,ddp,ddp-fp16",  # PowerSGD needs matrices, and the stand-in for LoRA is one vector.
    "lora,dpt:lan:16:auto,ddp",
    "lora:lan-dilated:16:auto,ddp",
]

# These make the delay of per-layer DPT resemble the real passes of the benchmark "shape". With this
# spread of the prompt vectors' gradients, an element takes as many bits on the wire as a real one.
ENCODER_BACKWARD_SHARE = 0.3
SPREAD = 1.6
PER_LAYER_SHAPE = [f"-share={ENCODER_BACKWARD_SHARE}", f"-spread={SPREAD}"]

# These flags make RTE a user's own generation task, for which per-layer DPT is the default.
RTE_COLUMNS = ["--text-column=premise", "--text-column=hypothesis", "--target-column=label"]


@functools.cache
def model_dir(name):
    return subprocess.check_output([BIN / "dpt", "model", "get", name], text=True).strip()


def version():
    """Returns the major and minor version of the programs."""
    return re.search(r"\d+\.\d+", subprocess.check_output([BIN / "dpt", "--version"], text=True))[0]


def rte_job(args, method, model=MODEL):
    """Returns the flags of the default job on RTE."""
    if method in PER_LAYER_METHODS:
        task = [f"--data={args.superglue}/RTE/train.jsonl", *RTE_COLUMNS]
    else:
        task = [f"--data={args.superglue}", "--task=rte", f"--method={method}"]
    if method == "slow-link":
        task += [f"--prompt-length={SLOW_LINK_LENGTH}", f"--bottleneck={SLOW_LINK_RANK}"]
    return [f"--model={model_dir(model)}", *task, "--eval-every=-1"]


def default_job(args, task):
    """Returns the flags of the default job on a task of SuperGLUE.

    Early stopping is off, because a delay's scores are arbitrary and would end the job at any step.
    """
    return [f"--model={model_dir(MODEL)}", f"--data={args.superglue}", f"--task={task}", "--patience=0"]


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def traffic(records):
    """Returns the mean bytes per step that each worker sends to its peers, and that one uploads to the leader."""
    if "upload_bytes" not in records[0]:  # DDP does not record its traffic.
        return {}
    return {"sent_bytes": round(statistics.mean(r["allreduce_bytes"] / r["workers"] for r in records)),
            "upload_bytes": round(statistics.mean(r["upload_bytes"] for r in records))}


def messages(log, text):
    return [line for line in log if line["msg"] == text]


def run_real_workers(job_flags, workers, steps):
    """Trains with real single-threaded workers on loopback.

    Returns the steps' records, the first worker's log lines, and the traffic.
    """
    with contextlib.ExitStack() as stack:
        out = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        listen = free_address()
        coordinator = stack.enter_context(subprocess.Popen(
            [BIN / "dpt-coord", *job_flags, f"--nodes={workers}", f"--min-nodes={workers}", f"--steps={steps}",
             f"--listen={listen}", f"--out={out}/run", "--quiet"], stdout=subprocess.DEVNULL))
        for rank in range(workers):
            worker = stack.enter_context(subprocess.Popen(
                [BIN / "dpt-worker", f"--coord={listen}", "--threads=1", "--log-level=debug", "--log-format=json"],
                stderr=stack.enter_context(open(out / f"{rank}", "w"))))
            stack.callback(worker.kill)

        if coordinator.wait() != 0:
            raise SystemExit(f"the coordinator failed with status {coordinator.returncode}")

        log = read_lines(out / "0")
        parameters = json.loads((out / "run/job.json").read_text())["settings"]["trainable_parameters"]
        records = read_lines(out / "run/metrics.jsonl")
        typical = records[len(records) // 2:]  # The first steps keep more bits.
        return records, log, {"parameters": parameters, **traffic(typical)}


def calibrate(args, method):
    """Measures real passes of a training method, or of DPT's evaluations."""
    if method == "evaluation":
        return calibrate_evaluation(args)

    passes = []
    for batch_size, steps in (1, 25), (4, 7), (16, 4):
        _, log, _ = run_real_workers([*rte_job(args, method), f"--batch-size={batch_size}"], 1, steps)
        measured = messages(log, "step computed")[1:]  # The first pass allocates memory.
        passes += [[line["tokens"], round(1000 * line["gradient_seconds"], 1)] for line in measured]
    return {"method": method, **fit_passes(passes)}


def calibrate_evaluation(args):
    """Measures evaluations of several sizes, and the time that a worker takes to load the model."""
    passes, loads = [], []
    for task, examples in ("cb", 1), ("rte", 2), ("cb", 4), ("rte", 9), ("cb", 16):
        flags = ["--batch-size=1", "--eval-every=1", f"--max-eval-samples={examples}"]
        _, log, _ = run_real_workers([*default_job(args, task), *flags], 1, 3)
        measured = [line for line in messages(log, "chunks evaluated") if line["step"] > 0]
        passes += [[line["tokens"], round(1000 * line["seconds"], 1)] for line in measured]
        loads += [line["seconds"] for line in messages(log, "backbone loaded")]
    return {"method": "evaluation", "load_s": statistics.median(loads), **fit_passes(passes)}


def fit_passes(passes):
    """Fits the times of passes to a fixed cost and a cost per token, minimizing the relative error."""
    def weighted(term):
        return sum(term(tokens, ms) / ms**2 for tokens, ms in passes)

    total = weighted(lambda tokens, ms: 1)
    mean_tokens = weighted(lambda tokens, ms: tokens) / total
    mean_ms = weighted(lambda tokens, ms: ms) / total
    covariance = weighted(lambda tokens, ms: (tokens - mean_tokens) * (ms - mean_ms))
    token_ms = covariance / weighted(lambda tokens, ms: (tokens - mean_tokens) ** 2)
    return {"pass_ms": round(mean_ms - token_ms * mean_tokens, 1), "token_ms": round(token_ms, 3), "passes": passes}


def measure_shape(args, model):
    """Measures what the delay must imitate for per-layer DPT, apart from its length.

    The share of a pass that follows the decoder's backward pass is that of one example on MODEL. The
    bytes are those of 16 real workers, for which the given model must be small enough.
    """
    _, log, _ = run_real_workers([*rte_job(args, "per-layer"), "--batch-size=1"], 1, 25)
    passes = messages(log, "step computed")
    shares = [round(line["overlapped_seconds"] / line["gradient_seconds"], 3) for line in passes[1:]]
    _, _, sent = run_real_workers([*rte_job(args, "per-layer", model), "--allreduce=direct"], 16, STEPS + 1)
    return {"model": model, "shares": shares, **sent}


def latest_fit(args, method):
    return [c for c in read_lines(args.out / "calibration.jsonl") if c["method"] == method][-1]


def calibration_of(args, method):
    """Returns the milliseconds of a delay per pass, per token and per micro-batch."""
    if method == "slow-link":
        # Per-layer prompts add their key and value projections to DPT's delay, in proportion to their length.
        plain, default = calibration_of(args, "dpt"), calibration_of(args, "per-layer")
        share = SLOW_LINK_LENGTH / PER_LAYER_LENGTH
        return {cost: plain[cost] + share * (default[cost] - plain[cost]) for cost in plain}

    fit = latest_fit(args, method)
    return {cost: fit.get(cost, 0) for cost in ("pass_ms", "token_ms", "micro_ms")}


def measure_real(args, method, workers):
    """Runs the same steps with the real model and with the delay."""
    records, _, _ = run_real_workers(rte_job(args, method), int(workers), 7)
    delayed = measure_scaling(args, method, "lan", workers, "auto")
    return {"method": method, "workers": int(workers), "steps_ms": [round(1000 * r["seconds"], 1) for r in records],
            "delayed_ms": delayed["steps_ms"][:len(records)]}


def import_ddp():
    """Imports PyTorch, including the modules that it loads lazily, so that forked ranks share it."""
    from bench import ddp

    ddp.torch.set_num_threads(1)
    ddp.torch.optim.AdamW(ddp.Prompt().parameters()).step()
    return ddp


def ddp_delays(args, method, workers, calibration):
    """Returns each rank's seconds per step on dpt's batches, with the examples balanced by length."""
    output = subprocess.check_output([BIN / "dpt", "data", "batches", *rte_job(args, method),
                                      f"--first={DDP_FIRST_STEP}", f"--count={STEPS + 2 - DDP_FIRST_STEP}"])
    batches = collections.defaultdict(list)
    for example in map(json.loads, output.splitlines()):
        prompt = PROMPT_LENGTH if method == "dpt" else 0
        batches[example["step"]].append(prompt + len(example["source"]) + len(example["target"]))

    delays = [[] for _ in range(workers)]
    for lengths in batches.values():
        tokens = [0] * workers
        for length in sorted(lengths, reverse=True):
            tokens[tokens.index(min(tokens))] += length
        for rank, count in enumerate(tokens):
            fixed_ms = calibration["pass_ms"] + calibration["micro_ms"]  # A rank has one micro-batch.
            delays[rank].append((fixed_ms + count * calibration["token_ms"]) / 1000)
    return delays


def start_ddp(cluster, args, method, workers, calibration, hook):
    ddp = import_ddp()
    adapters = {
        "dpt": lambda: ddp.Prompt(DIM, PROMPT_LENGTH, RANK),
        "per-layer": lambda: ddp.PerLayerPrompts(SUBLAYERS, DIM, PER_LAYER_LENGTH, PER_LAYER_RANK),
        "slow-link": lambda: ddp.PerLayerPrompts(SUBLAYERS, DIM, SLOW_LINK_LENGTH, SLOW_LINK_RANK),
        "lora": lambda: ddp.LoRA(LORA_PARAMETERS),
    }
    (cluster.dir / "out0").mkdir()
    for rank, delays in enumerate(ddp_delays(args, method, workers, calibration)):
        cluster.fork(REPLICAS + rank, ddp.train, cluster.dir / "out0", delays, adapters[method], hook, RANK=str(rank),
                     WORLD_SIZE=str(workers), MASTER_ADDR=address(REPLICAS), MASTER_PORT="29500")


def measure_scaling(args, method, network, workers, system):
    """Runs the default job with a calibrated delay in place of the model."""
    dilation = DILATION if network.endswith("-dilated") else 1
    calibration = {cost: dilation * ms for cost, ms in calibration_of(args, method).items()}
    members = [NETWORKS[network]] * int(workers)
    replica = Link(NETWORKS[network].delay_ms, LAN.down_mbit / dilation, LAN.up_mbit / dilation)

    with Cluster([replica] * REPLICAS + members) as cluster:
        if system.startswith("ddp"):
            steps = STEPS + 1 - DDP_FIRST_STEP
            start_ddp(cluster, args, method, len(members), calibration, hook=system.removeprefix("ddp").lstrip("-"))
        else:
            steps = STEPS
            # The job is longer than the measurement, so that its last commit is not measured.
            cluster.start_replicas([*rte_job(args, method), f"--steps={STEPS + 1}", f"--nodes={len(members)}",
                                    f"--allreduce={system.removesuffix('-sum')}"])
            shape = PER_LAYER_SHAPE if method in PER_LAYER_METHODS else []
            if system.endswith("-sum"):
                shape = [*shape, "-sum"]
            for rank in range(len(members)):
                cluster.start_worker(rank, model_dir(MODEL), calibration["pass_ms"], calibration["token_ms"],
                                     calibration["micro_ms"], shape)
        *_, records = cluster.follow(steps)
        if args.log:
            print(cluster.read_log(), file=sys.stderr)

    first, last = records[0], records[-1]
    return {
        "version": version(), "system": system, "method": method, "network": network, "workers": int(workers),
        "digest": last["state_digest"][:16], "used_workers": [r["workers"] for r in records],
        "cores": round((last["cpu"] - first["cpu"]) / max(last["time"] - first["time"], 0.1), 2),
        "steps_ms": [round(1000 * r["seconds"] / dilation) for r in records], **traffic(records[-16:]),
    }


def start_job(cluster, args, task, cached=True):
    """Starts all processes of a default job, and returns the time at which it began."""
    training, evaluation = latest_fit(args, "dpt"), latest_fit(args, "evaluation")
    delays = [f"-load={evaluation['load_s']}s", f"-eval-pass={evaluation['pass_ms']}ms",
              f"-eval-token={evaluation['token_ms']}ms"]
    workers = len(cluster.links) - REPLICAS
    model_digest(model_dir(MODEL))  # Only the benchmark needs this, so it is cached before the clock starts.

    began = time.monotonic()
    cluster.start_replicas([*default_job(args, task), f"--nodes={workers}"])
    for rank in range(workers):
        cache = [] if cached else [f"-cache={cluster.dir}/cache{rank}"]
        cluster.start_worker(rank, model_dir(MODEL), training["pass_ms"], training["token_ms"], flags=delays + cache)
    return began


def evaluated_tokens(cluster):
    """Returns the tokens of each pass of an evaluation so far. A job's first pass is one of them."""
    return [int(tokens) for tokens in re.findall(r"evaluating (\d+) tokens", cluster.read_log())]


def measure_start(args, workers, uplink_mbit):
    """Measures the time until the first pass if every worker must download the model.

    The links have no delay, because the router in user space cannot carry 1 Gbit/s.
    """
    replica = Link(down_mbit=LAN.down_mbit, up_mbit=int(uplink_mbit))
    with Cluster([replica] * REPLICAS + [dataclasses.replace(WAN, delay_ms=0)] * int(workers)) as cluster:
        began = start_job(cluster, args, "cb", cached=False)
        first_pass = cluster.wait_until(lambda: evaluated_tokens(cluster))
        if args.log:
            print(cluster.read_log(), file=sys.stderr)
    return {"version": version(), "workers": int(workers), "uplink_mbit": int(uplink_mbit),
            "start_s": round(first_pass - began, 1)}


def measure_join(args, uplink_mbit):
    """Measures 16 steps of a job on eight workers, and 16 more while eight others download the model."""
    workers, warmup, steps = 8, 8, 16
    replica = Link(down_mbit=LAN.down_mbit, up_mbit=int(uplink_mbit))
    with Cluster([replica] * REPLICAS + [dataclasses.replace(WAN, delay_ms=0)] * 2 * workers) as cluster:
        cluster.start_replicas([*rte_job(args, "dpt"), f"--nodes={workers}"])
        for rank in range(workers):
            cluster.start_worker(rank, model_dir(MODEL), micro_batch_ms=500)
        *_, before = cluster.follow(warmup + steps)

        for rank in range(workers, 2 * workers):
            cluster.start_worker(rank, model_dir(MODEL), flags=[f"-cache={cluster.dir}/cache{rank}"])
        *_, during = cluster.follow(2 * (warmup + steps))
        downloaded = sum(file.stat().st_size for file in cluster.dir.glob("cache*/**/*"))

    def step_ms(records):
        return round(1000 * statistics.mean(r["seconds"] for r in records[-steps:]))

    return {"version": version(), "uplink_mbit": int(uplink_mbit), "before_ms": step_ms(before),
            "during_ms": step_ms(during), "new_generations": during[-1]["generation"] - before[-1]["generation"],
            "download_mbit": round(8e-6 * downloaded / (during[-1]["time"] - before[-1]["time"]), 1)}


def serial_delays(args, task, steps, evaluations, tokens_evaluated):
    """Returns the sums of a job's delays, which a single worker would need at least."""
    def seconds(method, passes, tokens):
        fit = latest_fit(args, method)
        return round((passes * fit["pass_ms"] + tokens * fit["token_ms"]) / 1000, 1)

    batches = subprocess.check_output([BIN / "dpt", "data", "batches", *default_job(args, task), f"--count={steps}"])
    tokens = sum(PROMPT_LENGTH + len(e["source"]) + len(e["target"]) for e in map(json.loads, batches.splitlines()))
    return {"steps_s": seconds("dpt", steps, tokens),
            "evaluations_s": seconds("evaluation", evaluations, tokens_evaluated)}


def measure_job(args, task, workers):
    """Measures a default job on the WAN, from the first command until a replica has written the adapter and exited."""
    replica = dataclasses.replace(LAN, delay_ms=WAN.delay_ms)
    with Cluster([replica] * REPLICAS + [WAN] * int(workers)) as cluster:
        began = start_job(cluster, args, task)
        first_pass = cluster.wait_until(lambda: evaluated_tokens(cluster))
        ended = cluster.wait_for_exit()
        if args.log:
            print(cluster.read_log(), file=sys.stderr)

        steps = read_lines(cluster.dir / "out0/metrics.jsonl")
        baseline = json.loads((cluster.dir / "out0/job.json").read_text())["untuned_evaluation"]
        evaluations = [baseline, *read_lines(cluster.dir / "out0/eval.jsonl")]
        tokens = sum(evaluated_tokens(cluster))

    return {
        "version": version(), "task": task, "workers": int(workers), "steps": len(steps),
        "evaluations": len(evaluations), "start_s": round(first_pass - began, 1), "total_s": round(ended - began, 1),
        "steps_s": round(sum(r["seconds"] for r in steps), 1),
        "evaluations_s": round(sum(r["seconds"] for r in evaluations), 1),
        "serial": serial_delays(args, task, len(steps), len(evaluations), tokens),
        "digest": steps[-1]["state_digest"][:16],
        "scores": fingerprint([(r["loss"], r["metrics"]) for r in evaluations]),
    }


def fingerprint(values):
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]


# Each benchmark has a function and the format of its cells.
BENCHMARKS = {
    "calibration": (calibrate, "dpt|lora|evaluation"),
    "job": (measure_job, "TASK:WORKERS"),
    "start": (measure_start, "WORKERS:COORDINATOR_MBIT"),
    "join": (measure_join, "COORDINATOR_MBIT"),
    "shape": (measure_shape, "MODEL"),
    "scaling": (measure_scaling, f"headline, or dpt|per-layer|slow-link|lora:{'|'.join(NETWORKS)}:WORKERS:"
                                 "auto|auto-sum|ring|direct|ddp|ddp-fp16|ddp-powersgd"),
    "real": (measure_real, "dpt|per-layer|lora:WORKERS"),
}


def main():
    formats = "; ".join(f"{cell} for {name}" for name, (_, cell) in BENCHMARKS.items())
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("benchmark", choices=BENCHMARKS)
    parser.add_argument("cells", nargs="+", help=f"measure {formats}; each field may be a comma-separated list")
    parser.add_argument("--superglue", default="superglue", help="read SuperGLUE from this directory")
    parser.add_argument("--log", action="store_true", help="print the log of each run of scaling, job or start")
    parser.add_argument("--out", type=pathlib.Path, default=RESULTS, help="append the results in this directory")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    measure, _ = BENCHMARKS[args.benchmark]
    for cell in HEADLINE if args.cells == ["headline"] else args.cells:
        for fields in itertools.product(*(field.split(",") for field in cell.split(":"))):
            line = json.dumps({"date": str(datetime.date.today())} | measure(args, *fields))
            print(line, flush=True)
            with open(args.out / f"{args.benchmark}.jsonl", "a") as results:
                print(line, file=results)


if __name__ == "__main__":
    main()
