"""Measures the steps and the CPU time in which four settings reach one score, on two tasks.

    time_to_accuracy.py DPT DATA WORK

The arguments are those of experiments.py. Each run appends a line to time_to_accuracy.jsonl, and
runs that are already there are skipped. After Ctrl+C, a run of dpt resumes from its last step, and
one of PEFT starts over. The training takes 68 CPU minutes, and then the script updates the table in
docs/results/defaults.

The holdout's loss chooses each setting's rate. Shorter or longer runs at that rate then find the
fewest steps that reach the task's score. Each is a run of its own, because the rate decays to zero
at its end. The time covers loading the model and training on one thread. "dpt eval" scores both
systems, and is not timed.

Smaller prompts help on a slow link only if their steps are faster by more than the ratio of the
steps in the table; bench/cluster.py measures the time of a step.
"""

import argparse
import hashlib
import itertools
import json
import subprocess
import time
from pathlib import Path

import peft
import torch
import transformers

import sections
from bench import peer
from parity import reference
from results import experiments

RESULTS = experiments.RESULTS.with_name("time_to_accuracy.jsonl")
MODEL = "google/flan-t5-small"
LINEAR_LAYERS = ["q", "k", "v", "o", "wi_0", "wi_1", "wo"]
LORA = f"--method lora --target-modules {','.join(LINEAR_LAYERS)}"
PEFT = "peft "  # This prefix of a run's flags makes PEFT train the job that they describe.

# Each setting has its flags and the rate at which the search starts.
SETTINGS = {
    "dpt, the default": ("", 0.3),
    "dpt, 10 vectors of rank 4": (experiments.shape(10, 4), 0.3),
    "dpt, LoRA": (LORA, 0.003),
    "PEFT, LoRA": (PEFT + LORA, 0.003),
}
TARGETS = {"trec": 85, "banking77_holdout": 40}  # These are exact matches in percent.
TITLES = {"trec": "TREC", "banking77_holdout": "Banking77"}
SEARCH_STEPS = 100
LENGTHS = [25, 35, 50, 70, 100, 140, 200, 280, 400, 560]


def train_peft(batches, rate, out):
    """Trains LoRA with dpt's defaults: rank 8, no dropout, clipping, and a linear schedule with warm-up."""
    torch.manual_seed(42)
    model = transformers.AutoModelForSeq2SeqLM.from_pretrained(MODEL, dtype=torch.float32, use_cache=False)
    config = peft.LoraConfig(task_type="SEQ_2_SEQ_LM", r=8, lora_alpha=8, target_modules=LINEAR_LAYERS)
    model = peft.get_peft_model(model, config).eval()
    parameters = [p for p in model.parameters() if p.requires_grad]
    optimizer = torch.optim.AdamW(parameters, lr=rate, weight_decay=1e-5, fused=True)
    schedule = transformers.get_linear_schedule_with_warmup(optimizer, len(batches) // 10, len(batches))

    for pairs in batches:
        reference.forward(model, None, pairs).loss.backward()
        torch.nn.utils.clip_grad_norm_(parameters, 1)
        optimizer.step()
        schedule.step()
        optimizer.zero_grad()
    model.save_pretrained(out)


class Runner(experiments.Runner):
    """Trains with either system, and scores the last step afterwards."""

    def train(self, data, flags):
        directory = self.prepare(data)
        out = self.options.work / ("run-" + hashlib.sha256(f"{data} {flags}".encode()).hexdigest()[:12])
        train = self.time_peft if flags.startswith(PEFT) else self.train_or_resume
        seconds = train(directory, out, flags.removeprefix(PEFT))

        scores = json.loads(self.dpt("eval", out, "--model", MODEL, "--data", directory, "--split", "val", "--json",
                                     *experiments.SHORT_TASKS[data].split()))
        experiments.clock_of(out).unlink(missing_ok=True)
        return {"data": data, "flags": flags, "cpu_seconds": round(seconds),
                "evaluations": [{key: scores[key] for key in ("examples", "loss", "exact_match")}]}

    def time_peft(self, directory, out, flags):
        """Returns the CPU seconds that PEFT takes for the tokens and the batches of dpt's job."""
        words = flags.split()
        values = dict(zip(words[::2], words[1::2]))
        plan = subprocess.check_output([self.options.dpt, "data", "batches", "--data", directory, *words,
                                        "--count", values["--steps"]])
        by_step = itertools.groupby(map(json.loads, plan.splitlines()), key=lambda example: example["step"])
        batches = [[(example["source"], example["target"]) for example in batch] for _, batch in by_step]

        began = time.process_time()
        train_peft(batches, float(values["--lr"]), out)
        return time.process_time() - began


def measure(run, data, setting):
    """Returns the row of the shortest run that reaches the task's score, or else of the longest."""
    method, first_rate = SETTINGS[setting]

    def run_with(steps, rate, method=method):
        job = f"--model {MODEL} {experiments.SHORT_TASKS[data]} --eval-every -1 --steps {steps} --lr {rate}"
        return run(data, f"{method} {job}".strip())

    # Both LoRAs train the same job, so they share one search.
    searched = experiments.search(lambda rate: run_with(SEARCH_STEPS, rate, method.removeprefix(PEFT)), first_rate)
    rate = experiments.best_rate(searched)

    def score(steps):
        return run_with(steps, rate)["evaluations"][-1]["exact_match"]

    index = LENGTHS.index(SEARCH_STEPS)
    while index > 0 and score(LENGTHS[index]) >= TARGETS[data]:
        index -= 1
    while index < len(LENGTHS) - 1 and score(LENGTHS[index]) < TARGETS[data]:
        index += 1

    steps = LENGTHS[index]
    seconds = run_with(steps, rate)["cpu_seconds"]
    return [TITLES[data], TARGETS[data], setting, rate, steps, f"{score(steps):.1f}", seconds]


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    for name in "dpt", "data", "work":
        parser.add_argument(name, type=lambda path: Path(path).absolute())
    parser.add_argument("--results", type=Path, default=RESULTS,
                        help="read and append results here, and print the table instead of publishing it")
    parser.add_argument("--limit", type=int, help="stop after this many runs")
    options = parser.parse_args()

    peer.configure_pytorch(threads=1)
    runner = Runner(options)
    rows = [measure(runner, data, setting) for data in TARGETS for setting in SETTINGS]
    header = ["Holdout", "Score to reach", "Setting", "Rate", "Steps", "Exact match", "CPU seconds"]
    if options.results == RESULTS:
        sections.write_table("time-to-accuracy", header, rows)
    else:
        for row in header, *rows:
            print(*row, sep="\t")


if __name__ == "__main__":
    main()
