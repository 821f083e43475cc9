"""Repeats the start of a DPT run in PyTorch with the frozen model's dropout enabled.

    SUPERGLUE=DIR dropout.py NAME EPOCHS TRAIN_FLAGS...

The initial prompt, batches, schedule and evaluation are those of "dpt train TRAIN_FLAGS", so only
dropout differs. The result is stored as dropout/NAME.json beside this script after every epoch.
DPT overrides the program. The script needs the packages in internal/dev/scripts/README.md.
"""

import json
import os
import subprocess
import sys
import tempfile
from itertools import groupby
from pathlib import Path

import torch
from safetensors import safe_open
from safetensors.torch import save_file
from transformers import get_linear_schedule_with_warmup

from parity import reference

ROOT = Path(__file__).resolve().parents[4]
RESULTS = ROOT / "docs/results/superglue"


def dpt(*args):
    command = [os.environ.get("DPT", "bin/dpt"), *map(str, args), "--data", os.environ["SUPERGLUE"]]
    return subprocess.check_output(command, text=True)


def backward(model, soft, batch):
    """Accumulates the gradient of the mean token loss, in groups of similar length to limit padding."""
    pairs = sorted(((e["source"], e["target"]) for e in batch), key=lambda pair: len(pair[0]))
    tokens, total = sum(len(target) for _, target in pairs), 0
    for i in range(0, len(pairs), 4):
        group = pairs[i : i + 4]
        loss = reference.forward(model, soft(), group).loss * sum(len(target) for _, target in group) / tokens
        loss.backward()
        total += loss.item()
    return total


def main(work, name, epochs, *flags):
    # The first step of a warm-up has a learning rate of 0, so this run saves the initial prompt.
    dpt("train", *flags, "--steps", 1, "--warmup", 2, "--eval-every", -1, "--threads", 1, "--out", work)
    with safe_open(work / "adapter.safetensors", "pt") as f:
        soft, metadata = reference.Decomposed(f.get_tensor("A"), f.get_tensor("B")), f.metadata()
    settings = json.loads((work / "job.json").read_text())["settings"]
    per_epoch = settings["steps_per_epoch"]
    examples = map(json.loads, dpt("data", "batches", *flags, "--count", int(epochs) * per_epoch).splitlines())

    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    torch.manual_seed(settings["seed"])
    model = reference.load(settings["model"]).train()
    optimizer = torch.optim.AdamW(soft.parameters(), lr=0.3, weight_decay=1e-5)
    schedule = get_linear_schedule_with_warmup(optimizer, 10 * per_epoch, 100 * per_epoch)
    evaluations = []
    for step, batch in groupby(examples, lambda e: e["step"]):
        optimizer.zero_grad()
        print(f"step {step}: loss {backward(model, soft, batch):.4f}", flush=True)
        torch.nn.utils.clip_grad_norm_(soft.parameters(), 1)
        optimizer.step()
        schedule.step()
        if step % per_epoch == 0:
            path = work / "dropout.safetensors"
            save_file({**soft.state_dict(), "prompt": soft().detach().contiguous()}, path, metadata)
            scores = json.loads(dpt("eval", path, "--threads", 1))
            evaluations.append({"step": step, "loss": scores["loss"], "metrics": {"accuracy": scores["accuracy"]}})
            result = {"flags": " ".join(flags), "cpu_seconds": round(sum(os.times()[:4])), "evaluations": evaluations}
            (RESULTS / "dropout" / f"{name}.json").write_text(json.dumps(result) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory), *sys.argv[1:])
