"""Holds what the PyTorch trainers share: the model, the checkpoint, and their reports to the harness.

The environment supplies MODEL, STEPS, the number of this MACHINE, and a directory OUT that all machines share.
"""

import hashlib
import json
import os
import pathlib
import time

import torch
from transformers import T5ForConditionalGeneration

from bench.preemption import workload

STEPS = int(os.environ["STEPS"])
MACHINE = os.environ["MACHINE"]
OUT = pathlib.Path(os.environ["OUT"])
CHECKPOINT = OUT / "checkpoint.pt"
# A shorter timeout detects a stopped peer sooner, but this one must outlast a step of three workers.
COLLECTIVE_TIMEOUT_SECONDS = 2


class Prompt(torch.nn.Module):
    """Trains P = A·B for a frozen T5 that is loaded, but never run."""

    def __init__(self):
        super().__init__()
        t5 = T5ForConditionalGeneration.from_pretrained(os.environ["MODEL"]).requires_grad_(False)
        self.frozen = [t5]  # The list hides T5 from DDP and from checkpoints, which would copy all its weights.

        torch.manual_seed(1)
        self.a = torch.nn.Parameter(torch.randn(t5.config.d_model, workload.RANK))
        self.b = torch.nn.Parameter(torch.randn(workload.RANK, workload.PROMPT_LENGTH))

    def forward(self, examples):
        """Returns a sum of losses that depend on the examples, so that a lost one changes the result."""
        done = time.monotonic() + len(examples) * workload.EXAMPLE_SECONDS
        prompt = self.a @ self.b
        waves = torch.arange(prompt.numel()).view_as(prompt) % 251
        loss = sum((prompt - torch.sin(waves * (1 + example / 7))).square().mean() for example in examples)
        time.sleep(max(0, done - time.monotonic()))
        return loss


def optimizer_for(prompt):
    return torch.optim.AdamW(prompt.parameters(), lr=0.03)


def save(state):
    """Replaces the shared checkpoint. Unlike dpt, it does not wait for the disk."""
    temporary = OUT / f"checkpoint.{os.getpid()}"
    torch.save(state, temporary)
    temporary.replace(CHECKPOINT)


def load():
    """Returns the checkpoint, or None before the first step."""
    return torch.load(CHECKPOINT) if CHECKPOINT.exists() else None


def wait_for_first_start():
    """Keeps the job from starting with fewer workers, as dpt's --nodes does. A restart does not wait."""
    (OUT / f"ready{MACHINE}").touch()
    while len(list(OUT.glob("ready*"))) < workload.WORKERS:
        time.sleep(0.05)


def report_step(step, workers, prompt):
    """Appends a line with the same fields as those that the harness reads from dpt's metrics.jsonl."""
    parameters = torch.nn.utils.parameters_to_vector(prompt.parameters()).detach()
    digest = hashlib.sha256(parameters.numpy()).hexdigest()
    with open(OUT / "metrics.jsonl", "a") as metrics:
        metrics.write(json.dumps({"step": step, "workers": workers, "state_digest": digest}) + "\n")
