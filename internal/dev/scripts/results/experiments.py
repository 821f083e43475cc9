#!/usr/bin/env python3
"""Runs the experiments of docs/results/defaults, one single-threaded run at a time.

    experiments.py DPT DATA WORK [EXPERIMENT...]

DPT is the program, DATA holds superglue/, trec/, sst2/, banking77/ and disfl-qa/, and WORK is a
scratch directory. Each run appends a line to runs.jsonl, and runs that are already there are
skipped. After Ctrl+C, the same command resumes the interrupted run from its last step. Then run
experiments_report.py to update the tables.
"""

import argparse
import csv
import hashlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

RESULTS = Path(__file__).resolve().parents[4] / "docs/results/defaults/runs.jsonl"

TREC_LABELS = ["description", "entity", "abbreviation", "person", "location", "number"]
RATES = [0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 300, 1000]
PAPER_RATE = 0.3
COLUMNS = "--text-column source --target-column target"


def read_csv(path):
    with path.open(newline="") as file:
        return list(csv.DictReader(file))


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def hold_out(rows):
    """Moves every tenth training row to the validation split."""
    return {"train": [row for i, row in enumerate(rows) if i % 10], "val": rows[::10]}


def trec(data):
    def read(split):
        return [{"source": row["text"], "target": TREC_LABELS[int(row["label"])]}
                for row in read_csv(data / f"trec/{split}.csv")]

    return {**hold_out(read("train")), "test": read("test")}


def banking77(data):
    def read(split):
        return [{"source": row["text"], "target": row["category"].replace("_", " ")}
                for row in read_csv(data / f"banking77/{split}.csv")]

    return {**hold_out(read("train")), "test": read("test")}


def banking77_holdout(data):
    return {split: rows for split, rows in banking77(data).items() if split != "test"}


def disfl(data):
    def read(split):
        rows = json.loads((data / f"disfl-qa/{split}.json").read_text()).values()
        return [{"source": row["disfluent"], "target": row["original"]} for row in rows]

    return {"train": read("train"), "val": read("dev"), "test": read("test")}


def disfl_sample(data):
    splits = disfl(data)
    return {"train": splits["train"], "val": splits["val"][:200]}


DERIVED = {derive.__name__: derive for derive in (trec, banking77, banking77_holdout, disfl, disfl_sample)}


def lookup(data, flags, results=RESULTS, **_):
    """Returns the latest result of a run, or None if it is missing."""
    finished = read_lines(results) if results.exists() else []
    return next((run for run in reversed(finished) if (run["data"], run["flags"]) == (data, flags)), None)


def children_seconds():
    """Returns the CPU time of all child processes that have exited."""
    times = os.times()
    return times.children_user + times.children_system


def clock_of(out):
    """Returns the file that holds the CPU seconds of an interrupted run."""
    return out.with_suffix(".seconds")


class Runner:
    """Returns the result of a run, and trains only if the results file lacks it."""

    def __init__(self, options):
        self.options = options
        self.trained = 0
        options.work.mkdir(parents=True, exist_ok=True)

    def __call__(self, data, flags, only_traffic=False):
        results = self.options.results
        if result := lookup(data, flags, results):
            return result
        if self.trained == self.options.limit:
            sys.exit(0)

        print(data, flags, flush=True)
        result = self.measure_traffic(data, flags) if only_traffic else self.train(data, flags)
        with results.open("a") as file:
            file.write(json.dumps(result) + "\n")
        self.trained += 1
        return result

    def prepare(self, name):
        """Returns the directory of a data set."""
        if name not in DERIVED:
            return self.options.data / name.removesuffix("_classes")
        directory = self.options.work / name
        directory.mkdir(parents=True, exist_ok=True)
        for split, rows in DERIVED[name](self.options.data).items():
            (directory / f"{split}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
        return directory

    def dpt(self, *args):
        """Returns the output of a command."""
        command = [self.options.dpt, *args, "--threads", "1"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                output, _ = process.communicate()
            finally:
                process.wait()  # After Ctrl+C, the CPU time of the process counts only once it has exited.
        if process.returncode:
            raise subprocess.CalledProcessError(process.returncode, command)
        return output

    def train_or_resume(self, directory, out, flags):
        """Finishes the run in out, and returns the CPU seconds of all attempts at it."""
        clock = clock_of(out)
        if clock.exists():
            seconds = float(clock.read_text())
            clock.unlink()
        else:  # The run is new, or this script was killed and the time so far is unknown.
            seconds = 0
            shutil.rmtree(out, ignore_errors=True)

        before = children_seconds()
        try:
            self.dpt("train", "--data", directory, "--out", out, "--quiet", *flags.split())
        finally:
            seconds += children_seconds() - before
            clock.write_text(f"{seconds}\n")
        return seconds

    def measure_traffic(self, data, flags):
        """Measures the bytes per step of a job with two workers. dpt-coord must be beside DPT."""
        from bench import cluster

        cluster.BIN = self.options.dpt.parent
        _, _, sent = cluster.run_real_workers([f"--data={self.prepare(data)}", *flags.split()], 2, 40)
        return {"data": data, "flags": flags, **sent}

    def train(self, data, flags):
        directory = self.prepare(data)
        name = hashlib.sha256(f"{data} {flags}".encode()).hexdigest()[:12]
        out = self.options.work / f"run-{name}"
        seconds = self.train_or_resume(directory, out, flags)

        job = json.loads((out / "job.json").read_text())
        result = {
            "data": data,
            "flags": flags,
            "cpu_seconds": round(seconds),
            "parameters": job["settings"]["trainable_parameters"],
            "planned_steps": job["settings"]["steps"],
            "steps": read_lines(out / "metrics.jsonl")[-1]["step"],
            **{key: job.get(key) for key in ("version", "adapter_step", "state_digest", "majority", "untuned")},
            "evaluations": [{key: evaluation[key] for key in ("step", "examples", "loss", "metrics")}
                            for evaluation in read_lines(out / "eval.jsonl")],
        }
        if list(directory.glob("test.*")):
            output = self.dpt("eval", out, "--data", directory, "--split", "test", "--json")
            result["test"] = {k: v for k, v in json.loads(output).items() if isinstance(v, (int, float))}
        clock_of(out).unlink()  # If the result is deleted, the run starts over.
        return result


def holdout_loss(result):
    return result["evaluations"][-1]["loss"]


def search(run_at, start):
    """Returns runs by rate, in factors of three, until the lowest holdout loss is inside the range."""
    runs = {}
    best = start
    while True:
        index = RATES.index(best)
        missing = [rate for rate in (best, RATES[index + 1], RATES[index - 1]) if rate not in runs]
        if not missing:
            return runs
        runs[missing[0]] = run_at(missing[0])
        best = best_rate(runs) or best


def best_rate(runs):
    return min((rate for rate in runs if runs[rate]), key=lambda rate: holdout_loss(runs[rate]), default=None)


def shape(length, rank):
    return f"--prompt-length {length} --bottleneck {rank}"


def input_dpt(length, rank, optimizer="adamw"):
    return (f"--prompt-layers input {shape(length, rank)} --init-from vocabulary --max-grad-norm 1 "
            f"--optimizer {optimizer}")


def per_layer_dpt(length, rank):
    return f"--prompt-layers all {shape(length, rank)} --optimizer muon"


SHORT_TASKS = {
    "trec": f"{COLUMNS} --max-target-length 8",
    "banking77_holdout": f"{COLUMNS} --max-target-length 16",
    "disfl_sample": f"{COLUMNS} --max-target-length 32",
}


def short_flags(model, data, steps):
    return f"--model {model} {SHORT_TASKS[data]} --steps {steps} --eval-every {steps}"


def short_run(run, data, method, rate, seed=1):
    """Trains T5-Small for 200 steps, and evaluates the last one on the holdout."""
    return run(data, f"{short_flags('google-t5/t5-small', data, 200)} {method} --lr {rate} --seed {seed}")


# Each experiment takes a function that returns the result of a run. For the report, that function
# returns None if the run is missing.

# The values are a method's flags, the first rate of its search, and whether the paper has it.
METHODS = {
    "Prompt tuning": ("--method pt --prompt-length 20 --init-from vocabulary --max-grad-norm 1 --optimizer adamw", 10,
                      True),
    "DPT": (input_dpt(20, 8), 1, True),
    "Per-layer DPT, rank 4": (per_layer_dpt(10, 4), 0.3, False),
    "Per-layer DPT, rank 16": (per_layer_dpt(32, 16), 0.3, False),
    "LoRA": ("--method lora --lora-r 8 --target-modules q,v --optimizer adamw", 0.003, False),
}


def clipped(flags):
    """Replaces the paper's clipping with that of the standard recipe."""
    return flags.replace("--max-grad-norm 1 ", "--max-grad-norm 0.01 ")


def rates(run):
    """Searches the learning rate of each method on TREC's holdout."""
    return {name: search(lambda rate: short_run(run, "trec", clipped(flags), rate), start)
            for name, (flags, start, _) in METHODS.items()}


def methods(run):
    """Runs three seeds of each method at its best rate, and at the paper's rate and clipping if it has them."""
    searches = rates(run)
    results = {}
    for name, (flags, start, in_paper) in METHODS.items():
        best = best_rate(searches[name]) or start
        results[name, best, "tuned"] = [short_run(run, "trec", clipped(flags), best, seed) for seed in (1, 2, 3)]
        if in_paper:
            results[name, PAPER_RATE, "paper"] = [short_run(run, "trec", flags, PAPER_RATE, seed) for seed in (1, 2, 3)]
    return results


def dtypes(run):
    """Repeats DPT's three seeds in bfloat16."""
    flags, start, _ = METHODS["DPT"]
    rate = best_rate(rates(run)["DPT"]) or start
    return {dtype: [short_run(run, "trec", clipped(flags) + more, rate, seed) for seed in (1, 2, 3)]
            for dtype, more in (("f32", ""), ("bf16", " --dtype bf16"))}


def clipping(run):
    """Compares the clipping of the paper's baselines at their default rates on Flan-T5-Small, with two seeds."""
    def seeds(data, method, rate, norm):
        job = (f"{short_flags('google/flan-t5-small', data, 100)} --max-eval-samples 300 --dtype bf16 "
               f"--method {method} --prompt-length 20 --lr {rate} --max-grad-norm {norm}")
        return [run(data, f"{job} --seed {seed}") for seed in (1, 2)]

    return {(data, method): [seeds(data, method, rate, norm) for norm in (1, 0.01)]
            for data in ("banking77_holdout", "disfl_sample") for method, rate in (("pt", 30), ("respt", 1))}


def traffic(run):
    by_method = {name: flags for name, (flags, _, _) in METHODS.items()}
    by_method["DPT"] += f" --lr {PAPER_RATE}"
    return {name: run("trec", f"--model google-t5/t5-small {COLUMNS} --eval-every -1 {flags}", only_traffic=True)
            for name, flags in by_method.items()}


TREC_FLAGS = short_flags("google-t5/t5-small", "trec", 200)
CLASSIFIER_FLAGS = "--text-column text --label-column label"

# The values are a job's data, its flags and its seeds.
ROUNDED_JOBS = {
    "Per-layer DPT, Banking77": (
        "banking77_holdout",
        f"{short_flags('google/flan-t5-small', 'banking77_holdout', 300)} {per_layer_dpt(32, 16)} --lr 0.3", (1, 2, 3)),
    "Per-layer DPT, TREC": ("trec", f"{TREC_FLAGS} {per_layer_dpt(32, 16)} --lr 0.1", (1, 2, 3)),
    "Per-layer DPT of rank 4, TREC": ("trec", f"{TREC_FLAGS} {per_layer_dpt(10, 4)} --lr 0.1", (1, 2, 3)),
    "Per-layer DPT of length 100, TREC": ("trec", f"{TREC_FLAGS} {per_layer_dpt(100, 16)} --lr 0.1", (1, 2, 3)),
    "LoRA, TREC": ("trec", f"{TREC_FLAGS} {METHODS['LoRA'][0]} --lr 0.003", (1, 2)),
    "Per-layer DPT, SmolLM2 on Disfl-QA": (
        "disfl_sample",
        f"{short_flags('HuggingFaceTB/SmolLM2-135M-Instruct', 'disfl_sample', 60)} --batch-size 8 "
        f"{per_layer_dpt(32, 16)} --lr 0.1", (1,)),
}


def rounding(run):
    """Compares exact and rounded gradients. Each result is a list of pairs, one per seed."""
    def pair(data, flags):
        # Some of the recorded runs are exact because they have the recipe paper.
        by_recipe = "--lr" in flags and lookup(data, flags.replace(" --lr", " --recipe paper --group-by-length --lr"))
        return by_recipe or run(data, f"{flags} --exact-gradients"), run(data, flags)

    results = {name: [pair(data, f"{flags} --seed {seed}") for seed in seeds]
               for name, (data, flags, seeds) in ROUNDED_JOBS.items()}
    for name, data in ("TREC", "trec_classes"), ("SST-2", "sst2_classes"):
        results[f"Default classifier, {name}"] = [pair(data, CLASSIFIER_FLAGS)]
    return results


def superglue(run, size, tasks):
    return [run("superglue", f"--model google-t5/t5-{size} --seed 1 --task {task}") for task in tasks]


def small(run):
    """Runs T5-Small on SuperGLUE. The default takes CPU hours on MultiRC, and on BoolQ, which has its own run."""
    return superglue(run, "small", ["wsc", "copa", "cb", "rte", "wic", "multirc --steps 100"])


# The values are a task's length and seeds, which were fixed before any of these runs. Seed 1 chose the
# rate. On the two large splits, --eval-every scores the last step on all rows instead of a sample.
PER_LAYER_RUNS = {
    "copa": ("", (2, 3, 4)),
    "wsc": ("", (2, 3, 4)),
    "cb": ("", (2, 3, 4)),
    "rte": ("--epochs 5", (2,)),
    "wic": ("--epochs 5", (2,)),
    "boolq": ("--epochs 2 --eval-every 590", (2,)),
    "multirc": ("--steps 400 --eval-every 200", (2,)),
}


def per_layer_flags(task, seed):
    length, _ = PER_LAYER_RUNS[task]
    return f"--model google-t5/t5-small --prompt-layers all --seed {seed} --task {task} {length}".strip()


def per_layer(run):
    """Runs T5-Small on SuperGLUE with --prompt-layers all. Each task has a list with one result per seed."""
    return {task: [run("superglue", per_layer_flags(task, seed)) for seed in seeds]
            for task, (_, seeds) in PER_LAYER_RUNS.items()}


def base(run):
    return superglue(run, "base", ["wsc --template t5", "copa", "cb"])


def large(run):
    return superglue(run, "large", ["wsc --template t5", "copa", "cb", "record --steps 30"])


def budget(run):
    """Compares the default length with twice the steps that it took."""
    model = f"--model google/flan-t5-small {COLUMNS}"
    results = {}
    for data in "banking77", "disfl":
        default = run(data, model)
        results[data] = default, default and run(data, f"{model} --steps {2 * default['steps']}")
    return results


def capacity(run):
    """Varies the optimizer and the shape of the per-layer prompts on Banking77's holdout."""
    flags = f"--model google/flan-t5-small {SHORT_TASKS['banking77_holdout']} --steps 1000 --eval-every 1000"
    candidates = [
        (10, 4, ""), (10, 4, "--lr 0.03"), (10, 4, "--weight-decay 0.03"),
        (32, 4, ""), (16, 8, ""), (32, 8, ""), (32, 16, ""), (32, 16, "--lr 0.1"),
    ]

    def run_with(length, rank, change):
        return run("banking77_holdout", " ".join(filter(None, [flags, change, shape(length, rank)])))

    return {candidate: run_with(*candidate) for candidate in candidates}


EXPERIMENTS = {f.__name__: f for f in (
    traffic, methods, dtypes, clipping, rounding, small, per_layer, base, budget, capacity, large)}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(usage=__doc__)
    for name in "dpt", "data", "work":
        parser.add_argument(name, type=lambda path: Path(path).absolute())
    parser.add_argument("experiments", nargs="*", help=f"run only these of {', '.join(EXPERIMENTS)}")
    parser.add_argument("--results", type=Path, default=RESULTS, help="read and append results here")
    parser.add_argument("--limit", type=int, help="stop after this many runs")
    options = parser.parse_args()
    runner = Runner(options)
    for name in options.experiments or EXPERIMENTS:
        EXPERIMENTS[name](runner)
