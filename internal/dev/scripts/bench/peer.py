"""Benchmarks training steps of dpt and PyTorch on published checkpoints, and updates their table.

    python peer.py ../../../../bin/dpt SUPERGLUE_DIR

Run it on an idle machine. docs/results/speed.md describes the method.
"""

import argparse
import ctypes
import datetime
import itertools
import json
import pathlib
import statistics
import subprocess
import tempfile
import time

import peft
import torch
import transformers

import sections
from parity import reference

T5, SMOLLM = "google-t5/t5-small", "HuggingFaceTB/SmolLM2-135M-Instruct"
T5_BASE, FLAN_T5 = "google-t5/t5-base", "google/flan-t5-small"
METHODS = {"dpt": "DPT", "lora": "LoRA"}
TASKS = {"wic": "WiC", "rte": "RTE", "boolq": "BoolQ", "record": "ReCoRD"}
# A case is a model, a method, a task and a batch size.
CASES = [(T5, "dpt", "rte", 16), (T5, "dpt", "boolq", 16), (T5, "dpt", "record", 8), (T5_BASE, "dpt", "record", 4),
         (FLAN_T5, "lora", "rte", 16), (SMOLLM, "lora", "wic", 16)]
DTYPES = {"f32": torch.float32, "bf16": torch.bfloat16}
WARMUP = 2  # dpt sizes its memory in the first step, and touches it in the second.
IGNORED = -100  # Transformers computes no loss for this label.


def run_dpt(args, job, dtype="f32"):
    """Returns the job's settings, and the seconds and the (source, target) tokens of each step."""
    steps = WARMUP + args.steps
    with tempfile.TemporaryDirectory() as out:
        # The job is longer than the measurement, so that its last commit is not measured.
        subprocess.run([args.dpt, "train", *job, f"--steps={steps + 1}", "--eval-every=-1", "--engine=cpu",
                        f"--dtype={dtype}", f"--threads={args.threads}", "--quiet", f"--out={out}"],
                       check=True, stdout=subprocess.DEVNULL)
        settings = json.loads(pathlib.Path(out, "job.json").read_text())["settings"]
        lines = pathlib.Path(out, "metrics.jsonl").read_text().splitlines()

    plan = subprocess.check_output([args.dpt, "data", "batches", *job, f"--count={steps}"])
    by_step = itertools.groupby(map(json.loads, plan.splitlines()), key=lambda example: example["step"])
    batches = [[(example["source"], example["target"]) for example in batch] for _, batch in by_step]
    return settings, [json.loads(line)["seconds"] for line in lines[:steps]], batches


def causal_loss(model, pairs):
    """Pads on the left, so that logits are needed only for the last positions."""
    width = max(len(source) + len(target) for source, target in pairs)
    kept = max(len(target) for _, target in pairs)

    def padded(rows, length, value):
        return torch.tensor([[value] * (length - len(row)) + row for row in rows])

    tokens = [source + target for source, target in pairs]
    mask = padded([[1] * len(row) for row in tokens], width, 0)
    logits = model(input_ids=padded(tokens, width, 0), attention_mask=mask, logits_to_keep=kept + 1).logits
    labels = padded([target for _, target in pairs], kept, IGNORED)
    return torch.nn.functional.cross_entropy(logits[:, :-1].flatten(0, 1), labels.flatten())


def run_pytorch(name, method, settings, batches, dtype=torch.float32):
    """Returns the seconds of each step, with as many trainable parameters as dpt has."""
    loader = transformers.AutoModelForCausalLM if name == SMOLLM else transformers.AutoModelForSeq2SeqLM
    model = loader.from_pretrained(name, dtype=torch.float32, use_cache=False).to(dtype).requires_grad_(method == "ft")
    factors = []
    if method == "lora":
        model = peft.get_peft_model(model, peft.LoraConfig(r=8))
    elif method == "dpt":
        shapes = (model.config.d_model, settings["bottleneck"]), (settings["bottleneck"], settings["prompt_length"])
        factors = [torch.randn(shape, requires_grad=True) for shape in shapes]
    model.eval()
    parameters = factors or [p for p in model.parameters() if p.requires_grad]
    assert sum(p.numel() for p in parameters) == settings["trainable_parameters"]
    optimizer = torch.optim.AdamW(parameters, lr=1e-4, fused=True)

    seconds = []
    for pairs in batches:
        began = time.perf_counter()
        prompt = reference.product(*factors) if factors else None
        loss = causal_loss(model, pairs) if name == SMOLLM else reference.forward(model, prompt, pairs).loss
        loss.backward()
        torch.nn.utils.clip_grad_norm_(parameters, 1)
        optimizer.step()
        optimizer.zero_grad(set_to_none=False)
        seconds.append(time.perf_counter() - began)
        assert loss.isfinite()
    return seconds


def configure_pytorch(threads):
    """Keeps freed memory, as dpt does. Otherwise PyTorch would spend much of a step in page faults."""
    m_trim_threshold, m_mmap_max = -1, -4
    ctypes.CDLL(None).mallopt(m_trim_threshold, -1)
    ctypes.CDLL(None).mallopt(m_mmap_max, 0)
    torch.set_flush_denormal(True)  # Threads inherit this mode, so set it before any start.
    torch.set_num_threads(threads)
    torch.manual_seed(1)
    torch.ones(1 << 30)  # This touches 4 GiB before any measurement.


def mean_step(runs: list[list[float]]) -> float:
    """Returns the mean over the measured steps of the least time that each took in any run."""
    return statistics.mean(min(seconds) for seconds in list(zip(*runs))[WARMUP:])


def measure(args, name, method, task, batch):
    """Measures both systems in both dtypes, and compares the faster dtype of each."""
    job = [f"--model={name}", f"--method={method}", f"--data={args.superglue}", f"--task={task}",
           f"--batch-size={batch}"]
    settings, our_f32, batches = run_dpt(args, job)
    systems = [lambda dtype: run_dpt(args, job, dtype)[1],
               lambda dtype: run_pytorch(name, method, settings, batches, DTYPES[dtype])]
    run_pytorch(name, method, settings, batches, torch.bfloat16)  # oneDNN compiles a kernel for each new shape.
    runs = [{"f32": [our_f32], "bf16": [systems[0]("bf16")]}, {dtype: [systems[1](dtype)] for dtype in DTYPES}]

    # The systems take turns, because a machine's speed drifts.
    for _ in range(args.rounds - 1):
        for system, by_dtype in zip(systems, runs):
            faster = min(DTYPES, key=lambda dtype: mean_step(by_dtype[dtype]))
            by_dtype[faster].append(system(faster))

    ours, theirs = ([mean_step(by_dtype[dtype]) for dtype in DTYPES] for by_dtype in runs)
    row = [name.split("/")[1], METHODS[method], TASKS[task], batch, *(f"{mean:.2f}" for mean in ours + theirs),
           f"{min(theirs) / min(ours):.1f}×"]
    print(row, flush=True)
    return row


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("dpt", help="run this dpt program")
    parser.add_argument("superglue", help="read SuperGLUE from this directory")
    parser.add_argument("--steps", type=int, default=8, help="measure this many steps per case")
    parser.add_argument("--rounds", type=int, default=3, help="run each system this often in its faster dtype")
    parser.add_argument("--threads", type=int, default=1, help="give each system this many threads")
    args = parser.parse_args()

    configure_pytorch(args.threads)
    header = ["Model", "Method", "Task", "Batch", "dpt, f32", "dpt, bf16", "PyTorch, f32", "PyTorch, bf16", "Speedup"]
    sections.write_table("steps", header, [measure(args, *case) for case in CASES])
    sections.write("steps-setup", f"{datetime.date.today()}, {sections.cpu()}, `--threads {args.threads}`, "
                   f"means of {args.steps} steps, each the least of {args.rounds} runs.\n"
                   f"PyTorch {torch.__version__}, Transformers {transformers.__version__}, PEFT {peft.__version__}.")


if __name__ == "__main__":
    main()
