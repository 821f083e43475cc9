"""Benchmarks sharing a pass between micro-batches and the overhead of a one-worker job, and
updates BENCHMARKS.md.

    python bench_passes.py --dpt ../../bin --data DIR --tokenizer FILE [--rounds 5] [--model DIR]

Run it on an idle machine. The overhead measurement needs --model, a T5-Base checkpoint.
"""

import argparse
import datetime
import json
import pathlib
import socket
import statistics
import subprocess
import tempfile

import sections

TASKS = ("wic", "rte", "record")
MICRO_BATCH = 2
WARM_UP = 2  # steps that are not counted
# One example over and over: all batches have the same lengths.
EXAMPLE = {"premise": "The cat that sat on the mat has seen the dog. " * 4, "hypothesis": "A cat has seen a dog.", "label": "entailment"}


def main():
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--dpt", required=True, type=pathlib.Path, help="directory of the built programs")
    p.add_argument("--data", required=True, help="directory with a directory per task")
    p.add_argument("--tokenizer", required=True)
    p.add_argument("--rounds", type=int, default=5)
    p.add_argument("--batch", type=int, default=16)
    p.add_argument("--shapes", default="t5-small,t5-base")
    p.add_argument("--model", help="a checkpoint of T5-Base with its tokenizer")
    p.add_argument("--steps", type=int, default=30, help="steps to compare with the passes in them")
    p.add_argument("--out", default=str(sections.FILE))
    args = p.parse_args()

    shapes = [shape for shape in args.shapes.split(",") if shape]
    rates = {(shape, task, shared): [] for shape in shapes for task in TASKS for shared in (False, True)}
    engine = ""
    for r in range(args.rounds):
        for shape, task, shared in rates:
            result = bench(args, shape, task, shared)
            engine = result["engine"]
            rates[shape, task, shared].append(result["examples_per_second"])
            print(f"round {r + 1}: {shape} {task} {'together' if shared else 'alone'}: {result['examples_per_second']:.3g} examples/s", flush=True)
    if shapes:
        passes(args, shapes, rates, engine)
    if args.model:
        steps(args)


def passes(args, shapes, rates, engine):
    """Writes the section about passes."""
    lines = [
        "## Several micro-batches in a pass", "",
        f"{datetime.date.today()}, {sections.cpu()}, 2 threads, {engine.split(' (')[0]}. Steps of {args.batch} examples in micro-batches of {MICRO_BATCH}, with 100 prompt tokens,",
        f"each micro-batch in a pass of its own or all in one call; medians of {args.rounds} rounds that alternate. Made by", "",
        f"    python model/parity/bench_passes.py --rounds {args.rounds} --batch {args.batch} …", "",
        "| | lengths of | alone | together | gain |", "|---|---|---|---|---|",
    ]
    for shape in shapes:
        for task in TASKS:
            alone, together = (statistics.median(rates[shape, task, s]) for s in (False, True))
            gain = statistics.median(b / a for a, b in zip(rates[shape, task, False], rates[shape, task, True]))
            lines.append(f"| {shape} | {task} | {alone:.3g} examples/s | {together:.3g} examples/s | {100 * (gain - 1):+.0f}% |")
    report("passes", lines, args)


def steps(args):
    """Writes the section on job overhead."""
    rounds = [cluster(args) for _ in range(args.rounds)]
    pairs = [pair for pairs, _ in rounds for pair in pairs]
    step, its_pass = (statistics.median(column) for column in zip(*pairs))
    over = statistics.median(s - p for s, p in pairs)
    alone = statistics.median(alone for _, alone in rounds)
    ratio = statistics.median(statistics.median(s for s, _ in pairs) / alone for pairs, alone in rounds)
    report("steps", [
        "## What a cluster adds to a pass", "",
        f"{datetime.date.today()}, {sections.cpu()}, 2 threads. Steps of {args.batch} equal examples of RTE's form in a job with one worker, on T5-Base. Made by", "",
        f"    python model/parity/bench_passes.py --shapes '' --model DIR --batch {args.batch} --steps {args.steps} …", "",
        f"A step takes {step:.2f} s as the leader sees it, and the one pass over its batch {its_pass:.2f} s as the worker does. Of the same step the leader sees {1000 * over:.0f} ms",
        f"more ({100 * over / its_pass:.2f}%): medians of {len(pairs)} steps. `dpt bench` computes the same batch without a cluster in {alone:.2f} s. The cluster's",
        f"step takes {abs(100 * (ratio - 1)):.1f}% {'more' if ratio > 1 else 'less'} than that: median of {len(rounds)} rounds, in each of which one runs before and after the other.",
    ], args)


def report(name, lines, args):
    text = "\n".join(lines)
    sections.write(name, text, args.out)
    print(text)


def bench(args, shape, task, shared):
    command = [args.dpt / "dpt", "bench", "data", "--json", "--cpu", "--threads", "2", "--shape", shape, "--data", args.data, "--tokenizer", args.tokenizer,
               "--task", task, "--batches", "1", "--batch", str(args.batch), "--micro-batch", str(MICRO_BATCH), "--passes", "1", "--no-limit"]
    return json.loads(subprocess.run(command + ([] if shared else ["--without", "shared-passes"]), check=True, stdout=subprocess.PIPE).stdout)


def cluster(args):
    """Returns the leader's step times paired with the worker's compute times, and dpt bench
    times for the same batch from before and after the job.
    """
    pairs = []
    with tempfile.TemporaryDirectory() as work:
        data = pathlib.Path(work, "RTE")
        data.mkdir()
        data.joinpath("train.jsonl").write_text("".join(json.dumps(dict(EXAMPLE, idx=i)) + "\n" for i in range(64)))
        alone = [pass_alone(args, work)]
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        run, log = pathlib.Path(work, "run"), pathlib.Path(work, "worker.log")
        coordinator = subprocess.Popen([args.dpt / "dpt-coord", "--listen", address, "--nodes", "1", "--quiet", "--batch-size", str(args.batch),
                                        "--micro-batch", str(MICRO_BATCH), "--steps", str(args.steps + WARM_UP), "--eval-every", "-1", "--model", args.model,
                                        "--task", "rte", "--data", work, "--out", run], stdout=subprocess.DEVNULL)
        with log.open("w") as out:
            subprocess.run([args.dpt / "dpt-worker", "--coord", address, "--cpu", "--threads", "2", "--log-level", "debug", "--log-format", "json"],
                           check=True, stderr=out)
        if coordinator.wait() != 0:
            raise SystemExit("dpt-coord failed")
        computed = {line["step"]: line["gradient_seconds"] for line in map(json.loads, log.read_text().splitlines()) if line["msg"] == "step computed"}
        for line in map(json.loads, run.joinpath("metrics.jsonl").read_text().splitlines()):
            if line["step"] > WARM_UP:
                pairs.append((line["seconds"], computed[line["step"]]))
                print("step {}: {:.3f} s, its pass {:.3f} s".format(line["step"], *pairs[-1]), flush=True)
        alone.append(pass_alone(args, work))
    print("alone: {:.3f} s before the job, {:.3f} s after it".format(*alone), flush=True)
    return pairs, statistics.mean(alone)


def pass_alone(args, data):
    command = [args.dpt / "dpt", "bench", "data", "--json", "--cpu", "--threads", "2", "--model", args.model, "--data", data, "--task", "rte", "--batches", "1",
               "--batch", str(args.batch), "--micro-batch", str(MICRO_BATCH), "--passes", str(max(3, args.steps // 2)), "--no-limit"]
    return args.batch / json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)["examples_per_second"]


if __name__ == "__main__":
    main()
