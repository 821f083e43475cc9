"""Trains an adapter with PyTorch DDP over Gloo, with a delay in place of T5. cluster.py runs it."""

import hashlib
import json
import time

import torch
import torch.distributed as dist
from torch.distributed.algorithms.ddp_comm_hooks.default_hooks import fp16_compress_hook
from torch.distributed.algorithms.ddp_comm_hooks.powerSGD_hook import PowerSGDState, powerSGD_hook


class Prompt(torch.nn.Module):
    def __init__(self, dim=1024, length=100, rank=10):
        super().__init__()
        self.a = torch.nn.Parameter(torch.randn(dim, rank))
        self.b = torch.nn.Parameter(torch.randn(rank, length))

    def forward(self):
        return self.a @ self.b


class PerLayerPrompts(torch.nn.Module):
    def __init__(self, sublayers, dim, length, rank):
        super().__init__()
        self.prompts = torch.nn.ModuleList(Prompt(dim, length, rank) for _ in range(sublayers))

    def forward(self):
        return torch.stack([prompt() for prompt in self.prompts])


class LoRA(torch.nn.Module):
    """Holds all factors in one tensor, which is the cheapest case for DDP."""

    def __init__(self, parameters):
        super().__init__()
        self.factors = torch.nn.Parameter(torch.randn(parameters))

    def forward(self):
        return self.factors.view(-1)


def train(out, delays, make_adapter, hook):
    """Runs one rank, whose passes take the given seconds in each step.

    hook is empty, "fp16" or "powersgd". Rank 0 logs each step to out/metrics.jsonl.
    """
    torch.set_num_threads(1)
    torch.manual_seed(1)
    dist.init_process_group("gloo")
    rank = dist.get_rank()
    size = dist.get_world_size()
    # An explicit size gives one bucket. That is slower than the default, with which PowerSGD deadlocks on Gloo.
    model = torch.nn.parallel.DistributedDataParallel(make_adapter(), bucket_cap_mb=25 if hook == "powersgd" else None)
    if hook == "fp16":
        model.register_comm_hook(None, fp16_compress_hook)
    elif hook == "powersgd":  # Rank 1 sends the least. Compression cannot start before the third step.
        state = PowerSGDState(None, matrix_approximation_rank=1, start_powerSGD_iter=2, min_compression_rate=1)
        model.register_comm_hook(state, powerSGD_hook)
    optimizer = torch.optim.AdamW(model.parameters(), lr=0.3, fused=True)
    previous = time.monotonic()
    for step in range(1, len(delays) + 1):
        prompt = model()
        deadline = time.monotonic() + delays[step - 1]
        gradient = prompt.detach() - (31 * step + rank) % 256 / 256
        time.sleep(max(0, deadline - time.monotonic()))
        prompt.backward(gradient)
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        optimizer.step()
        optimizer.zero_grad()
        if rank > 0:
            continue
        now = time.monotonic()
        digest = hashlib.sha256(b"".join(p.detach().numpy().tobytes() for p in model.parameters())).hexdigest()
        with open(out / "metrics.jsonl", "a") as f:
            print(json.dumps({"step": step, "seconds": now - previous, "workers": size, "state_digest": digest}),
                  file=f)
        previous = now
    dist.destroy_process_group()
