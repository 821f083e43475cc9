"""Benchmarks training steps of dpt and Transformers on a real checkpoint, and updates BENCHMARKS.md.

    python peer.py --dpt ../../../bin/dpt --data SUPERGLUE [--model NAME] [--tasks wic,rte] [--lora] [--avx2]

Run it on an idle machine. BENCHMARKS.md describes the method.
"""

import argparse
import ctypes
import datetime
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
import sections
from parity import superglue

BATCH, MAX_SOURCE = 16, 256
PROMPT, BOTTLENECK = 100, 10
LORA_RANK, LORA_TARGETS, LORA_MICRO_BATCH = 8, ["q", "v"], 8
AVX2 = {
    "GODEBUG": "cpu.avx512f=off",
    "ATEN_CPU_CAPABILITY": "avx2",
    "MKL_ENABLE_INSTRUCTIONS": "AVX2",
    "ONEDNN_MAX_CPU_ISA": "AVX2",
}


def main():
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--dpt", required=True, help="path of the dpt binary")
    p.add_argument("--data", required=True, help="directory with one subdirectory per task")
    p.add_argument("--model", default="google-t5/t5-small")
    p.add_argument("--tasks", default="boolq,cb,copa,multirc,rte,wic,wsc", type=lambda s: s.split(","))
    p.add_argument("--steps", type=int, default=5, help="measured steps per task")
    p.add_argument("--warmup-length", type=int, default=MAX_SOURCE, help="source length of PyTorch's warmup step")
    p.add_argument("--threads", type=int, default=2)
    p.add_argument("--lora", action="store_true", help="train LoRA and compare with PEFT")
    p.add_argument("--avx2", action="store_true", help="restrict both programs to AVX2")
    p.add_argument("--out", default=str(sections.FILE))
    args = p.parse_args()
    if args.avx2:
        os.environ.update(AVX2)
    peer = Peer(args)
    peer.step([(args.warmup_length, 8)] * BATCH)
    batches, ours = run_jobs(args)
    theirs = [peer.step(batch) for batch in batches]
    title = f"{args.model}, {'LoRA' if args.lora else 'DPT'}, {peer.isa}"
    text = report(args, title, peer.versions, ours, theirs)
    sections.write(title, text, args.out)
    print(text)


def dpt(args, *command):
    command = [args.dpt, *command, "--model", args.model, "--data", args.data, "--template", "dpt",
               "--engine", "cpu", "--threads", args.threads]
    return subprocess.run(list(map(str, command)), check=True, stdout=subprocess.PIPE).stdout


def run_jobs(args):
    """Returns the (source, target) lengths and the duration of each step, ordered by task.

    Each task is a job, whose first two steps are a warmup.
    """
    import transformers

    tokenizer = transformers.AutoTokenizer.from_pretrained(args.model)
    if args.lora:
        method = ["--method", "lora", "--lora-r", LORA_RANK, "--target-modules", ",".join(LORA_TARGETS),
                  "--micro-batch", LORA_MICRO_BATCH]
    else:
        method = ["--method", "dpt", "--prompt-layers", "input", "--prompt-length", PROMPT,
                  "--bottleneck", BOTTLENECK, "--micro-batch", 2]
    batches, seconds = [], []
    for task in args.tasks:
        with tempfile.TemporaryDirectory() as out:
            dpt(args, "train", "--task", task, *method, "--head", "lm", "--batch-size", BATCH,
                "--max-source-length", MAX_SOURCE, "--steps", args.steps + 2, "--eval-every", -1, "--log-examples",
                "--quiet", "--out", out)
            lines = pathlib.Path(out, "metrics.jsonl").read_text().splitlines()
        examples = superglue.by_id(args.data, task)
        for step in [line for line in map(json.loads, lines) if "examples" in line][2:]:
            texts = [(examples[i].source, examples[i].target) for i in step["examples"]]
            batches.append([[min(MAX_SOURCE, len(tokenizer(t).input_ids)) for t in pair] for pair in texts])
            seconds.append(step["seconds"])
    return batches, seconds


class Peer:
    """Trains with Transformers. PyTorch is imported late because it reads the environment."""

    def __init__(self, args):
        import torch
        import transformers

        # Keep freed memory, as dpt does. Otherwise PyTorch would spend much of a step in page faults.
        m_trim_threshold, m_mmap_max = -1, -4
        ctypes.CDLL(None).mallopt(m_trim_threshold, -1)
        ctypes.CDLL(None).mallopt(m_mmap_max, 0)
        torch.set_flush_denormal(True)  # Threads inherit this mode, so set it before any start.
        torch.set_num_threads(args.threads)
        torch.manual_seed(1)
        self.isa = torch.backends.cpu.get_cpu_capability()
        self.versions = f"PyTorch {torch.__version__}, Transformers {transformers.__version__}"
        model = transformers.T5ForConditionalGeneration.from_pretrained(args.model, dtype=torch.float32)
        model.requires_grad_(False).config.use_cache = False
        self.versions += f" ({model.config._attn_implementation} attention)"
        self.factors = self.optimizer = None
        if args.lora:
            import peft

            self.versions += f", PEFT {peft.__version__}"
            model = peft.get_peft_model(model, peft.LoraConfig(r=LORA_RANK, target_modules=LORA_TARGETS))
            self.optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad])
        else:
            shapes = (model.config.d_model, BOTTLENECK), (BOTTLENECK, PROMPT)
            self.factors = [torch.randn(shape, requires_grad=True) for shape in shapes]
        self.model = model.eval()

    def step(self, lengths):
        """Returns the duration of a step on random tokens with the given lengths."""
        from parity import reference
        import torch

        pairs = [[torch.randint(2, 32000, (n,)).tolist() for n in pair] for pair in lengths]
        began = time.perf_counter()
        prompt = reference.product(*self.factors) if self.factors else None
        loss = reference.forward(self.model, prompt, pairs).loss
        loss.backward()
        if self.optimizer:
            self.optimizer.step()
            self.optimizer.zero_grad()
        assert loss.isfinite()
        return time.perf_counter() - began


def report(args, title, versions, ours, theirs):
    lines = [
        f"### {title}", "",
        f"{datetime.date.today()}, {sections.cpu()}, {args.threads} threads, `--steps {args.steps}`.",
        f"{versions}.", "",
        "| Task | dpt, examples/s | PyTorch, examples/s | Speedup |", "|---|---|---|---|",
    ]
    speedups = []
    for i, task in enumerate(args.tasks):
        a, b = (BATCH / statistics.mean(times[i * args.steps:][:args.steps]) for times in (ours, theirs))
        speedups.append(a / b)
        lines.append(f"| {task} | {a:.1f} | {b:.1f} | {a / b:.2f}x |")
    if len(speedups) > 1:
        lines.append(f"| Geometric mean | | | {statistics.geometric_mean(speedups):.2f}x |")
    return "\n".join(lines)


if __name__ == "__main__":
    main()
