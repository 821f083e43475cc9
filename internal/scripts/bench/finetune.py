"""Compares the CPU time of a step of full fine-tuning with Transformers, and updates BENCHMARKS.md.

    python finetune.py ../../../bin/dpt SUPERGLUE

Both run on one thread and get the same batches. The first step is not timed. The systems alternate
for three rounds.
"""

import ctypes
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time

import torch
import transformers

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from parity import reference
import sections

DPT, DATA = sys.argv[1:]
MODEL, STEPS, ROUNDS = "google-t5/t5-small", 5, 3
JOB = f"--model {MODEL} --data {DATA} --task cb --method ft".split()


def dpt_seconds(steps):
    """Returns the CPU time of a whole job: the coordinator, the worker, loading and the outputs."""
    with tempfile.TemporaryDirectory() as out:
        before = sum(os.times()[2:4])
        flags = f"--steps {steps} --eval-every -1 --threads 1 --quiet --out {out}".split()
        subprocess.run([DPT, "train", *JOB, *flags], check=True, stdout=subprocess.DEVNULL)
        return sum(os.times()[2:4]) - before


def torch_seconds(model, optimizer, pairs, group):
    """Times a step that sorts the batch by length and pads each group of that many examples."""
    start, pairs = time.process_time(), sorted(pairs, key=lambda p: len(p[0]))
    for i in range(0, len(pairs), group):
        part = pairs[i : i + group]
        share = sum(len(t) for _, t in part) / sum(len(t) for _, t in pairs)
        (share * reference.forward(model, None, part).loss).backward()
    torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
    optimizer.step()
    optimizer.zero_grad(set_to_none=False)
    return time.process_time() - start


def main():
    plan = subprocess.check_output([DPT, "data", "batches", *JOB, "--count", str(1 + STEPS)])
    examples = [json.loads(line) for line in plan.splitlines()]
    batches = [[(e["source"], e["target"]) for e in examples if e["step"] == s + 1] for s in range(1 + STEPS)]
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    for option, value in (-1, 2**31 - 1), (-4, 0):  # Keep freed memory: M_TRIM_THRESHOLD and M_MMAP_MAX.
        ctypes.CDLL(None).mallopt(option, value)
    model = transformers.AutoModelForSeq2SeqLM.from_pretrained(MODEL, use_cache=False).eval()
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4, fused=True)
    torch_seconds(model, optimizer, batches[0], 16)
    peer = lambda group: sum(torch_seconds(model, optimizer, b, group) for b in batches[1:])
    systems = {
        "dpt": lambda: dpt_seconds(1 + STEPS) - dpt_seconds(1),
        "Transformers, one padded batch": lambda: peer(16),
        "Transformers, four groups sorted by length": lambda: peer(4),
    }
    rounds = [[f"{measure() / STEPS:.1f}" for measure in systems.values()] for _ in range(ROUNDS)]
    table = "\n".join(f"| {name} | {', '.join(seconds)} |" for name, seconds in zip(systems, zip(*rounds)))
    print(table)
    sections.write("fine-tuning", f"{sections.cpu()}, PyTorch {torch.__version__}, Transformers "
                   f"{transformers.__version__}.\n\n| System | CPU seconds per step, by round |\n"
                   f"|---|---|\n{table}")


if __name__ == "__main__":
    main()
