#!/usr/bin/env python3
"""Reproduces the results for decoder-only models in docs/results.

Usage: decoders.py DPT DATA WORK [EXPERIMENT...]

DPT, DATA and WORK are as for results/custom.py. The experiments are:

    VARIANT-RATE[-STEPS]   train on Disfl-QA and compute the validation loss, as in lora_adamw-0.003
    peft:RUN               repeat a LoRA run with PEFT, on the same batches
    eval:RUN               generate for the validation examples with a finished run, or with peft:RUN
    untuned                generate with an instruction and no adapter

Results are added to docs/results/decoders.json, from which the tables are rebuilt.
"""

import json
import pathlib
import shutil
import subprocess
import sys
import time

from results import custom
import sections

RESULTS = custom.ROOT / "docs/results/decoders.json"
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
STEPS, BATCH, LOSS_ROWS = 20, 8, 48
INSTRUCTION = "Rewrite this question without its hesitations and corrections. Reply with only the question.\n\n"


def dpt_flags(layers, length, rank, optimizer):
    return f"--prompt-layers {layers} --prompt-length {length} --bottleneck {rank} --optimizer {optimizer}"


VARIANTS = {
    "input_muon": ("Input DPT, Muon", dpt_flags("input", 10, 10, "muon")),
    "all_muon": ("Per-layer DPT, 10 vectors, rank 4, Muon", dpt_flags("all", 10, 4, "muon")),
    "default_muon": ("Per-layer DPT, 32 vectors, rank 16, Muon", dpt_flags("all", 32, 16, "muon")),
    "lora_adamw": ("LoRA, AdamW", "--method lora --optimizer adamw"),
}


def train(name):
    variant, rate, *budget = name.split("-")
    steps, out = int(budget[0]) if budget else STEPS, custom.WORK / "runs" / name
    shutil.rmtree(out, ignore_errors=True)
    flags = (f"{VARIANTS[variant][1]} --lr {rate} --steps {steps} --batch-size {BATCH} --eval-every -1 "
             "--max-target-length 48")
    _, seconds = custom.dpt("train", "--task", custom.prepare("disfl"), "--out", out, "--quiet", *flags.split())
    return {
        "variant": variant, "rate": float(rate), "steps": steps, "flags": flags, "cpu_seconds": seconds,
        "parameters": json.loads((out / "job.json").read_text())["settings"]["trainable_parameters"],
        "loss": custom.score(custom.read("disfl")["val"][:LOSS_ROWS], "--adapter", out)[-1]["loss"],
        "training_losses": [round(step["loss"], 3) for step in custom.lines(out / "metrics.jsonl")],
    }


def padded(tokenizer, rows):
    """Returns a batch for Transformers that is padded to its longest example."""
    import torch
    ids, labels = [], []
    for text, answer in rows:
        source = tokenizer(text + "\n").input_ids
        if tokenizer.chat_template:
            source = tokenizer.apply_chat_template(
                [{"role": "user", "content": text}], add_generation_prompt=True, return_dict=False)
        target = tokenizer(answer, add_special_tokens=False).input_ids + [tokenizer.eos_token_id]
        ids, labels = ids + [source + target], labels + [[-100] * len(source) + target]
    pad = lambda rows, value: torch.nn.utils.rnn.pad_sequence([torch.tensor(r) for r in rows], True, value)
    mask = pad([[1] * len(row) for row in ids], 0)
    return {"input_ids": pad(ids, 0), "attention_mask": mask, "labels": pad(labels, -100)}


def batches_of(task, rows, count, size):
    """Returns the rows of the first steps of a job."""
    plan = subprocess.check_output(
        [custom.DPT, "data", "batches", "--task", task, "--count", str(count), "--batch-size", str(size)])
    ordered = [rows[int(json.loads(e)["id"].rpartition(":")[2]) - 1] for e in plan.splitlines()]
    return [ordered[i * size:][:size] for i in range(count)]


def train_peft(run):
    import peft
    import torch
    import transformers
    torch.manual_seed(42)
    torch.set_num_threads(1)
    tokenizer, rows = transformers.AutoTokenizer.from_pretrained(MODEL), custom.read("disfl")["train"]
    base = transformers.AutoModelForCausalLM.from_pretrained(MODEL, dtype=torch.float32, use_cache=False)
    model = peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=8))
    params = [p for p in model.parameters() if p.requires_grad]
    optimizer = torch.optim.AdamW(params, weight_decay=1e-5)
    steps = custom.lines(custom.WORK / "runs" / run / "metrics.jsonl")
    losses, start = [], time.process_time()
    for step, batch in zip(steps, batches_of(custom.prepare("disfl"), rows, len(steps), BATCH)):
        optimizer.zero_grad()
        loss = model(**padded(tokenizer, batch)).loss
        loss.backward()
        torch.nn.utils.clip_grad_norm_(params, 1)
        optimizer.param_groups[0]["lr"] = step["lr"]
        optimizer.step()
        losses.append(round(loss.item(), 3))
        assert abs(losses[0] - steps[0]["loss"]) < 1e-3, "the first batches differ"
    model.save_pretrained(custom.WORK / "runs" / f"peft:{run}")
    return {"steps": len(steps), "cpu_seconds": round(time.process_time() - start, 1), "training_losses": losses}


def evaluate(task, *flags):
    flags = "--split", "val", "--max-target-length", 48, "--metrics", "em,f1", *flags
    scores = json.loads(custom.dpt("eval", "--task", task, *flags)[0])
    return {k: scores[k] for k in ("em", "f1", "loss")}


def run(name):
    kind, _, rest = name.partition(":")
    if kind == "peft":
        return train_peft(rest)
    if kind == "eval":
        return evaluate(custom.prepare("disfl"), "--adapter", custom.WORK / "runs" / rest)
    if kind != "untuned":
        return train(name)
    task = custom.prepare("disfl")
    instructed = task.with_name("instructed.toml")
    instructed.write_text(task.read_text().replace('"{text}"', json.dumps(INSTRUCTION + "{text}")))
    return evaluate(instructed)


def report(results):
    rates, scores = [], []
    for variant, (label, _) in VARIANTS.items():
        runs = [r for r in results.values() if r.get("variant") == variant and r["steps"] == STEPS]
        if runs:
            best = min(runs, key=lambda r: r["loss"])
            losses = [f"{r['rate']:g}: " + ("**{:.3f}**" if r is best else "{:.3f}").format(r["loss"])
                      for r in sorted(runs, key=lambda r: r["rate"])]
            rates.append([label, f"{best['parameters']:,}", ", ".join(losses)])
    for name, s in sorted(results.items()):
        cells = [f"{s[k]:.1f}" for k in ("em", "f1") if k in s]
        if name == "untuned":
            scores.append(["Untuned, with an instruction", "", "", "", *cells])
        elif name.startswith("eval:"):
            r, ours = results[name[5:]], results[name.rpartition(":")[2]]
            label = VARIANTS[ours["variant"]][0] + ("" if r is ours else ", in PEFT")
            scores.append([label, f"{ours['rate']:g}", r["steps"], f"{r['cpu_seconds']:.0f}", *cells])
    sections.write_table("decoder-rates", ["Method", "Parameters", "Validation loss by learning rate"], rates)
    sections.write_table("decoder-scores", ["Method", "Rate", "Steps", "CPU seconds", "EM", "F1"], scores)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    custom.DPT, custom.DATA, custom.WORK = (pathlib.Path(p).resolve() for p in sys.argv[1:4])
    custom.MODEL = MODEL
    load = lambda: json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    for name in sys.argv[4:]:
        result = run(name)
        print(name, result, flush=True)
        lines = [f"{json.dumps(k)}: {json.dumps(v)}" for k, v in sorted((load() | {name: result}).items())]
        RESULTS.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    report(load())
