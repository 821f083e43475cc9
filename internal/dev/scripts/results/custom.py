#!/usr/bin/env python3
"""Reproduces the custom-task results in docs/results.

Usage: custom.py DPT DATA WORK [EXPERIMENT...]

DPT is the binary. DATA holds the published files in banking77/,
poem-sentiment/, disfl-qa/ and superglue/. WORK receives the runs. Each experiment writes
EXPERIMENT.json in docs/results/custom. The baselines need torch, transformers, peft and scikit-learn.
"""

import csv
import functools
import json
import os
import pathlib
import random
import re
import shutil
import subprocess
import sys
import time

import sections

MODEL = "google/flan-t5-small"
ROOT = pathlib.Path(__file__).resolve().parents[4]
RESULTS = ROOT / "docs/results/custom"
os.environ["OMP_NUM_THREADS"] = "1"

# Each run is a data set and training flags.
INPUT = "--prompt-layers input --optimizer adamw --bottleneck 10"
RUNS = {
    "banking77-head": ("banking77", "--method head"),
    "poem-dpt": ("poem", "--bottleneck 10 --steps 280"),
    "poem-lora": ("poem", "--method lora --steps 280"),
    **{f"heads-{data}-{size}-{head}":
       (data, f"--head {head} --prompt-length {length} {flags.format(epochs=epochs)} {INPUT}")
       for data, size, flags in [("poem", "few", "--shots 32 --epochs {epochs}"),
                                 ("poem", "few-longer", "--shots 32 --steps 60 --eval-every 60"),
                                 ("entailment", "few", "--shots 256 --steps 16 --eval-every 16")]
       for head, length, epochs in [("linear", 4, 5), ("lm", 10, 4)]},
}


def read(name):
    """Returns the splits of a data set as lists of (text, answer)."""
    files = {"train": "train", "val": "dev", "test": "test"}
    if name == "banking77":
        train, test = (list(csv.reader(open(DATA / name / f"{s}.csv")))[1:] for s in ("train", "test"))
        random.Random(0).shuffle(train)
        return {"train": train[1000:], "val": train[:1000], "test": test}
    if name == "poem":
        words = {"-1": "negative", "0": "neutral", "1": "positive", "2": "mixed"}
        rows = {s: [line.rstrip("\n").split("\t") for line in open(DATA / f"poem-sentiment/{f}.tsv")]
                for s, f in files.items()}
        return {s: [(text, words[label]) for _, text, label in r] for s, r in rows.items()}
    if name == "entailment":  # These text pairs are held out of the training set.
        question = "{premise} Does this imply that {hypothesis}?"
        rows = [(question.format(**r), "yes" if r["label"] == "entailment" else "no")
                for r in lines(DATA / "superglue/RTE/train.jsonl")]
        return {"train": rows[200:], "val": rows[:200]}
    rows = {s: json.load(open(DATA / f"disfl-qa/{f}.json")).values() for s, f in files.items()}
    splits = {s: [(e["disfluent"], e["original"]) for e in r] for s, r in rows.items()}
    return splits | {"val": splits["val"][:200]}


def prepare(name):
    """Writes the splits that all systems share, and returns the task config."""
    splits, root = read(name), WORK / name
    root.mkdir(parents=True, exist_ok=True)
    for split, rows in splits.items():
        (root / f"{split}.jsonl").write_text("".join(json.dumps({"text": x, "answer": y}) + "\n" for x, y in rows))
    labels = [] if name == "disfl" else sorted({y for _, y in splits["train"]})
    config = f'name = "{name}"\nsource = "{{text}}"\nanswer = "answer"\nlabels = {json.dumps(labels)}\n'
    if not labels:
        config += 'metrics = ["em", "f1"]\n'
    (root / "task.toml").write_text(config)
    return root / "task.toml"


def dpt(verb, *args, stdin=None):
    """Runs a command on one thread, and returns its output and CPU seconds."""
    before = sum(os.times()[2:4])
    command = [DPT, verb, "--model", MODEL, "--threads", "1", *map(str, args)]
    out = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout
    return out, round(sum(os.times()[2:4]) - before, 1)


def lines(path):
    return [json.loads(line) for line in open(path)]


def train(name):
    data, flags = RUNS[name]
    task, out = prepare(data), WORK / "runs" / name
    shutil.rmtree(out, ignore_errors=True)
    summary, seconds = dpt("train", "--task", task, "--out", out, *flags.split())
    print(summary, flush=True)
    result = {"flags": flags, "cpu_seconds": seconds, "steps": len(lines(out / "metrics.jsonl"))}
    if lines(out / "eval.jsonl"):
        result["validation"] = [{"step": e["step"], **e["metrics"]} for e in lines(out / "eval.jsonl")]
        result["loss"] = lines(out / "eval.jsonl")[-1]["loss"]
    if untuned := json.loads((out / "job.json").read_text()).get("untuned"):
        result["untuned"] = untuned
    return result


def test_scores(data, *flags):
    scores, _ = dpt("eval", "--task", prepare(data), "--split", "test", *flags)
    return {k: v for k, v in json.loads(scores).items() if isinstance(v, (int, float))}


def test(name):
    """Scores a finished run on the test split."""
    return test_scores(RUNS[name][0], "--adapter", WORK / "runs" / name / "adapter.safetensors")


def class_scores(predictions, rows):
    from sklearn.metrics import accuracy_score, f1_score
    answers = [y for _, y in rows]
    f1 = f1_score(answers, predictions, average="macro")
    return {"accuracy": 100 * accuracy_score(answers, predictions), "f1_macro": 100 * f1}


def score(rows, *flags):
    """Returns the output of dpt score: one object per row, then the total."""
    pairs = "".join(json.dumps({"source": x, "target": y}) + "\n" for x, y in rows)
    out, _ = dpt("score", "--data", "-", *flags, stdin=pairs)
    return [json.loads(line) for line in out.splitlines()]


def baselines():
    from sklearn.feature_extraction.text import TfidfVectorizer
    from sklearn.pipeline import make_pipeline
    from sklearn.svm import LinearSVC
    result = {}
    for name in ("banking77", "poem"):
        splits = read(name)
        labels = sorted({y for _, y in splits["train"]})
        for weights in (None, "balanced"):
            start = time.process_time()
            svm = make_pipeline(TfidfVectorizer(ngram_range=(1, 2), sublinear_tf=True),
                                LinearSVC(class_weight=weights, random_state=0)).fit(*zip(*splits["train"]))
            result[f"{name}-svm-{weights or 'unweighted'}"] = {"cpu_seconds": round(time.process_time() - start, 1)} | {
                s: class_scores(svm.predict([x for x, _ in splits[s]]), splits[s]) for s in ("val", "test")}
    instruction = 'Is the sentiment of this verse negative, neutral, positive or mixed? "{}"'
    scores = score([(instruction.format(x), y) for x, _ in splits["test"] for y in labels])
    losses = iter(s["loss"] * s["tokens"] for s in scores)
    ranked = [min((next(losses), y) for y in labels)[1] for _ in splits["test"]]
    result["poem-untuned"] = {"instruction": instruction, "test": class_scores(ranked, splits["test"])}
    return result


def gradient_error(adapter, rows, loss, tensors):
    """Compares dpt score --grad with the float64 gradients of loss, by relative L2 error."""
    import torch
    from safetensors.torch import load_file
    total = score(rows, "--adapter", adapter, "--grad", WORK / "grad.safetensors")[-1]
    ours = load_file(WORK / "grad.safetensors")
    theirs = torch.autograd.grad(loss, [tensors[name] for name in ours])
    errors = torch.stack([(a - b).norm() for a, b in zip(ours.values(), theirs)])
    norms = torch.stack([b.norm() for b in theirs])
    return {"loss": abs(total["loss"] / loss.item() - 1), "gradient": (errors.norm() / norms.norm()).item(),
            "worst_tensor": (errors / norms)[norms > 0].max().item()}


def to_float64(model):
    """Converts a model, including the norms that Transformers computes in float32, and returns its LoRA factors."""
    for m in model.double().eval().modules():
        if type(m).__name__ == "T5LayerNorm":
            m.forward = lambda x, m=m: m.weight * x * (x.square().mean(-1, keepdim=True) + m.variance_epsilon).rsqrt()
    return {n.replace(".default", ""): p.requires_grad_() for n, p in model.named_parameters() if "lora_" in n}


def card_loss(model, adapter, rows):
    """Returns a classifier's mean loss in float64, and the adapter's tensors, of which it is a function."""
    import torch
    from safetensors.torch import load_file
    to_float64(model)
    tensors = {name.replace("prompt_embeddings", "prompt"): x.double().requires_grad_()
               for name, x in load_file(adapter / "adapter_model.safetensors").items()}
    weights = {name: x for name, x in tensors.items() if "lora_" not in name}
    for name in [name for name in tensors if "lora_A" in name]:
        update = model.config.lora_scale * tensors[name.replace("lora_A", "lora_B")] @ tensors[name]
        merged = name.replace("base_model.model", "encoder").replace(".lora_A", "")
        weights[merged] = model.get_parameter(merged) - update.detach() + update
    inputs = dict(model.tokenizer([x for x, _ in rows], return_tensors="pt"))
    logits = torch.func.functional_call(model, weights, kwargs=inputs).logits
    labels = torch.tensor([model.config.label2id[y] for _, y in rows])
    return torch.nn.functional.cross_entropy(logits, labels), tensors


def parity():
    """Runs the model cards' code, and compares its predictions and gradients with ours."""
    result = {}
    for name in ("poem-dpt", "poem-lora"):
        adapter, rows, card = WORK / "export" / name, read(RUNS[name][0])["val"][:32], {}
        subprocess.run([DPT, "export", "--adapter", WORK / "runs" / name / "adapter.safetensors", "--base-model", MODEL,
                        "--format", "adapter", "--out", adapter, "--force"], check=True)
        code = re.search(r"```python\n(.*?)```", (adapter / "README.md").read_text(), re.S)[1]
        exec(code.replace("ADAPTER", str(adapter)), card)
        out, _ = dpt("predict", "--adapter", adapter, stdin="".join(json.dumps({"text": x}) + "\n" for x, _ in rows))
        model = card["model"]
        theirs = model.predict([x for x, _ in rows])
        same = sum(json.loads(line)["label"] == p["label"] for line, p in zip(out.splitlines(), theirs))
        loss, tensors = card_loss(model, adapter, rows[:8])
        result[name] = {"equal_predictions": same, "of": len(rows)} | gradient_error(adapter, rows[:8], loss, tensors)
    return result | {"peft-round-trip": round_trip()}


def load_base():
    import transformers
    model = transformers.AutoModelForSeq2SeqLM.from_pretrained(MODEL, dropout_rate=0.0)
    return model, transformers.AutoTokenizer.from_pretrained(MODEL)


def seq2seq_loss(model, tokenizer, rows):
    batch = tokenizer([x for x, _ in rows], text_target=[y for _, y in rows], padding=True, return_tensors="pt")
    batch["labels"][batch["labels"] == 0] = -100
    return model(**batch, use_cache=False).loss


def round_trip():
    """Imports a random LoRA from PEFT, exports it back, and compares the losses and gradients."""
    import peft
    import torch
    torch.manual_seed(42)
    base, tokenizer = load_base()
    config = peft.LoraConfig(task_type="SEQ_2_SEQ_LM", r=4, lora_alpha=2, target_modules="all-linear",
                             init_lora_weights=False)
    theirs, ours, rows = WORK / "export/peft", WORK / "export/back", read("disfl")["val"][:4]
    peft.get_peft_model(base, config).save_pretrained(theirs)
    subprocess.run([DPT, "export", "--adapter", theirs, "--base-model", MODEL, "--out", ours, "--force"], check=True)
    model = peft.PeftModel.from_pretrained(load_base()[0], ours)
    tensors = to_float64(model)
    return gradient_error(theirs, rows, seq2seq_loss(model, tokenizer, rows), tensors)


TABLES = {
    "banking77": ["val accuracy", "test accuracy"],
    "poem": ["val f1_macro", "test f1_macro", "test accuracy"],
    "heads": ["val accuracy", "val f1_macro"],
}


def table_rows():
    """Merges the result files into one entry per system, with its scores by split."""
    files = {p.stem: json.loads(p.read_text()) for p in sorted(RESULTS.glob("*.json"))}
    rows = {name: {"steps": "not run"} for name in RUNS} | files | files["baselines"]
    for name, r in rows.items():
        if r.get("validation"):  # The best step has the highest mean of the metrics.
            r["val"] = max(r["validation"], key=lambda e: sum(e.values()) - e["step"])
        if f"test-{name}" in files:
            r["test"] = files[f"test-{name}"]
    return rows


def tables():
    """Rewrites the marked tables of docs/results."""
    rows = table_rows()
    for group, columns in TABLES.items():
        table = []
        for name, r in rows.items():
            if name.startswith(group):
                table.append([
                    name.removeprefix(group + "-"), f"`{r['flags']}`" if r.get("flags") else "", r.get("steps", ""),
                    f"{r['cpu_seconds'] / 60:.1f}" if "cpu_seconds" in r else "",
                    *(f"{r[split][metric]:.1f}" if split in r else ""
                      for split, metric in map(str.split, columns))])
        header = ["System", "Flags", "Steps", "CPU minutes", *columns]
        sections.write_table(group, header, table)


OTHERS = {
    **{f"test-{name}": functools.partial(test, name) for name in ("banking77-head", "poem-dpt", "poem-lora")},
    "baselines": baselines, "parity": parity, "tables": tables,
}

if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    DPT, DATA, WORK = (pathlib.Path(p).resolve() for p in sys.argv[1:4])
    for experiment in sys.argv[4:] or [*RUNS, *OTHERS]:
        if result := train(experiment) if experiment in RUNS else OTHERS[experiment]():
            (RESULTS / f"{experiment}.json").write_text(json.dumps(result, indent=1) + "\n")
