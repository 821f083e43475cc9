#!/usr/bin/env python3
"""Reproduces the results for sentence encoders in docs/results.

Usage: encoders.py DPT DATA WORK [EXPERIMENT...]

DPT is the binary. DATA holds the published files in banking77/, poem-sentiment/, nusax-indonesian/
and goemotions/. WORK receives the runs. Each experiment writes EXPERIMENT.json to
docs/results/encoders, and the tables are then regenerated. Every system runs in its own process on
one thread. Its CPU time covers loading and training, and excludes the test split.
"""

import collections
import concurrent.futures
import contextlib
import csv
import functools
import json
import os
import pathlib
import random
import shutil
import statistics
import subprocess
import sys
import urllib.request

import sections

ROOT = pathlib.Path(__file__).resolve().parents[4]
RESULTS = ROOT / "docs/results/encoders"
os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1", TOKENIZERS_PARALLELISM="false")

MINILM = "--model sentence-transformers/all-MiniLM-L6-v2"
# These experiments fit a head, and run the Python pipeline with the same encoder.
COMPARISONS = ["banking77", "poem", "nusax", "goemotions", "goemotions-10k"]
# These report the validation holdout of Banking77.
SEARCH = {
    f"{method}-{lr}{suffix}": f"--method {method} --steps 300 --eval-every 300 --lr {lr}{head}"
                              + " --prompt-layers input" * (method == "dpt")
    for method, rates in (("lora", ("1e-4", "3e-4", "1e-3", "3e-3")), ("dpt", ("0.01", "0.03", "0.1", "0.3")))
    for suffix, head in (("", " --head-lr 0.005"), ("-slow", " --head-lr 1e-4"))
    for lr in rates
}
# These also report Banking77's test split.
MPNET = "--model sentence-transformers/all-mpnet-base-v2"
LARGE = {"mpnet": f"{MPNET} --method head", "mpnet-lora": f"{MPNET} --method lora --epochs 1 --eval-every -1"}


def read(name):
    """Returns the training and test examples of a data set, as lists of (text, label or labels)."""
    def table(path, **options):
        return list(csv.reader(open(DATA / path, newline=""), **options))

    def tsv(path):
        return table(path, delimiter="\t", quoting=csv.QUOTE_NONE)

    if name == "poem":
        return [[(r[1], "class " + r[2]) for r in tsv(f"poem-sentiment/{s}.tsv")] for s in ("train", "test")]
    if name == "nusax":
        return [[(r[1], r[2]) for r in table(f"nusax-indonesian/{s}.csv")[1:]] for s in ("train", "test")]
    if name.startswith("goemotions"):
        train, test = ([(r[0], ["class " + c for c in r[1].split(",")]) for r in tsv(f"goemotions/{s}.tsv")]
                       for s in ("train", "test"))
        return train[:10000] if name.endswith("-10k") else train, test
    train, test = (table(f"banking77/{s}.csv")[1:] for s in ("train", "test"))
    if name.startswith("few-"):
        random.Random(int(name[4:])).shuffle(train)
        seen = collections.Counter()
        train = [r for r in train if seen.update([r[1]]) or seen[r[1]] <= 10]
    return train, test


def prepare(name):
    """Writes the files that all systems share, and returns their directory."""
    root = WORK / name
    root.mkdir(parents=True, exist_ok=True)
    for split, rows in zip(("train", "test"), read(name)):
        (root / f"{split}.jsonl").write_text("".join(json.dumps({"text": x, "label": y}) + "\n" for x, y in rows))
    return root


def lines(path):
    return [json.loads(line) for line in open(path)]


def run(*command):
    """Returns the output and the CPU seconds of a command."""
    before = sum(os.times()[2:4])
    out = subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, text=True, check=True).stdout
    return out, round(sum(os.times()[2:4]) - before, 1)


def train(name, root, flags=""):
    out = WORK / "runs" / name
    shutil.rmtree(out, ignore_errors=True)
    data = ["--data", root / "train.jsonl", "--text-column", "text", "--label-column", "label"]
    if "--eval-every -1" in flags:  # Unlike column flags, a task config holds out no examples.
        labels = json.dumps(sorted({r["label"] for r in lines(root / "train.jsonl")}))
        (root / "task.toml").write_text(f'name = "intents"\nsource = "{{text}}"\nanswer = "label"\nlabels = {labels}\n')
        data = ["--task", root / "task.toml"]
    _, seconds = run(DPT, "train", *data, "--threads", 1, "--out", out, *flags.split())
    scores = [{"step": e["step"], "loss": e["loss"], **e["metrics"]} for e in lines(out / "eval.jsonl")]
    return out, {"flags": flags, "cpu_seconds": seconds, "validation": scores}


def peer(model, root):
    """Runs in a child process: frozen sentence-transformers and logistic regression at C = 30."""
    from sentence_transformers import SentenceTransformer
    from sklearn import linear_model, metrics, multiclass, preprocessing

    encoder = SentenceTransformer(model, device="cpu")
    rows, test = lines(root / "train.jsonl"), lines(root / "test.jsonl")
    features = lambda rows: encoder.encode([r["text"] for r in rows], normalize_embeddings=True)
    y, want = [r["label"] for r in rows], [r["label"] for r in test]
    classifier = linear_model.LogisticRegression(C=30, max_iter=1000)
    if isinstance(y[0], list):
        binarizer = preprocessing.MultiLabelBinarizer().fit(y)
        y, want = binarizer.transform(y), binarizer.transform(want)
        classifier = multiclass.OneVsRestClassifier(classifier)
    classifier.fit(features(rows), y)
    seconds = round(sum(os.times()[:2]), 1)
    got = classifier.predict(features(test))
    print(json.dumps({"cpu_seconds": seconds, "test": {
        "accuracy": 100 * metrics.accuracy_score(want, got),
        **{f"f1_{a}": 100 * metrics.f1_score(want, got, average=a, zero_division=0) for a in ("micro", "macro")}}}))


def setfit(sample):
    """Trains SetFit for one epoch of 10 pairs per example, and then its default head."""
    import datasets
    import torch
    from setfit import SetFitModel, Trainer, TrainingArguments

    torch.set_flush_denormal(True)
    (texts, labels), (test, want) = (map(list, zip(*rows)) for rows in read(f"few-{sample}"))
    model = SetFitModel.from_pretrained("sentence-transformers/all-MiniLM-L6-v2", device="cpu")
    arguments = TrainingArguments(output_dir=str(WORK / "setfit"), num_iterations=5, batch_size=16, num_epochs=1,
                                  save_strategy="no", report_to="none", show_progress_bar=False)
    before = sum(os.times()[:2])
    Trainer(model, arguments, datasets.Dataset.from_dict({"text": texts, "label": labels})).train()
    seconds = round(sum(os.times()[:2]) - before, 1)
    correct = sum(got == y for got, y in zip(model.predict(test), want))
    return {"cpu_seconds": seconds, "test": {"accuracy": 100 * int(correct) / len(want)}}


def million():
    """Fits a head to a million rows of 384 features, and returns each process's peak RSS.

    The encoder is MiniLM's embeddings with one narrow random layer, which keeps the run short.
    """
    import psutil
    import transformers

    root, name = WORK / "million", "sentence-transformers/all-MiniLM-L6-v2"
    transformers.AutoModel.from_pretrained(name, num_hidden_layers=1, intermediate_size=64,
                                           ignore_mismatched_sizes=True).save_pretrained(root / "model")
    transformers.AutoTokenizer.from_pretrained(name).save_pretrained(root / "model")
    rows, rng = [(text.split(), label) for text, label in read("nusax")[0]], random.Random(1)
    with open(root / "train.jsonl", "w") as f:
        for words, label in rng.choices(rows, k=1_000_000):
            print(json.dumps({"text": " ".join(rng.choices(words, k=2)), "label": label}), file=f)
    peaks = {}
    with concurrent.futures.ThreadPoolExecutor() as pool:
        training = pool.submit(train, "million", root, f"--model {root / 'model'} --method head")
        while not concurrent.futures.wait([training], timeout=0.2).done:
            for child in psutil.Process().children(recursive=True):
                with contextlib.suppress(psutil.Error):
                    peaks[child.pid] = max(peaks.get(child.pid, 0), child.memory_info().rss)
    return {"cpu_seconds": training.result()[1]["cpu_seconds"],
            "peak_rss_gib": [round(peak / 2**30, 2) for peak in peaks.values()]}


def train_and_test(name, root, flags=""):
    out, result = train(name, root, flags)
    scores = json.loads(run(DPT, "eval", out, "--data", root / "test.jsonl", "--threads", 1)[0].splitlines()[0])
    return out, result | {"test": {k: scores[k] for k in ("accuracy", "f1_micro", "f1_macro") if k in scores}}


def compare(name):
    root = prepare(name)
    flags = "--method head" if name == "nusax" else f"{MINILM} --method head"
    out, ours = train_and_test(name, root, flags)
    folder = pathlib.Path(json.loads((out / "job.json").read_text())["settings"]["model"]).parents[1].name
    model = folder.removeprefix("models--").replace("--", "/")
    theirs = json.loads(run(sys.executable, __file__, "--peer", model, root)[0])
    ours["rounds"], theirs["rounds"] = [ours["cpu_seconds"]], [theirs["cpu_seconds"]]
    for _ in range(2 if name in COMPARISONS else 0):
        ours["rounds"].append(train(name, root, flags)[1]["cpu_seconds"])
        theirs["rounds"].append(json.loads(run(sys.executable, __file__, "--peer", model, root)[0])["cpu_seconds"])
    for result in ours, theirs:
        result["cpu_seconds"] = statistics.median(result["rounds"])
    return {"model": model, "rows": len(lines(root / "train.jsonl")), "dpt": ours, "python": theirs}


def serving():
    """Classifies Banking77's test texts in requests of 32, and returns texts per CPU second of three rounds."""
    import huggingface_hub
    import numpy
    import onnxruntime
    import psutil
    import tokenizers

    from bench import inference

    out, _ = train("serving", prepare("few-1"), MINILM)
    texts = [text for text, _ in read("banking77")[1]]
    random.Random(1).shuffle(texts)
    requests = [texts[i:i + 32] for i in range(0, 960, 32)]
    model = functools.partial(huggingface_hub.hf_hub_download, "Xenova/all-MiniLM-L6-v2")
    tokenizer, options = tokenizers.Tokenizer.from_file(model("tokenizer.json")), onnxruntime.SessionOptions()
    tokenizer.enable_padding()
    options.intra_op_num_threads = 1
    session = onnxruntime.InferenceSession(model("onnx/model.onnx"), options)

    def onnx(batch):
        encoded = tokenizer.encode_batch(batch)
        fields = {"input_ids": "ids", "attention_mask": "attention_mask", "token_type_ids": "type_ids"}
        session.run(None, {name: numpy.array([getattr(e, f) for e in encoded]) for name, f in fields.items()})

    def post(batch):
        body = json.dumps({"adapter": "serving", "inputs": batch}).encode()
        urllib.request.urlopen(url + "v1/classify", body).read()

    def rate(process, classify, batches):
        before = sum(process.cpu_times()[:2])
        for batch in batches:
            classify(batch)
        return round(960 / (sum(process.cpu_times()[:2]) - before))

    ordered = sorted(texts[:960], key=lambda text: len(tokenizer.encode(text)))
    with inference.serve(DPT, out, "--threads", "1") as (url, server):
        systems = {
            "`dpt serve`, including HTTP and the head": (psutil.Process(server.pid), post, requests),
            "ONNX Runtime, the same requests": (psutil.Process(), onnx, requests),
            "ONNX Runtime, all texts sorted by length": (
                psutil.Process(), onnx, [ordered[i:i + 32] for i in range(0, 960, 32)]),
        }
        rounds = [{name: rate(*system) for name, system in systems.items()} for _ in range(3)]
    return {name: [r[name] for r in rounds] for name in systems}


def measure(name):
    if name in SEARCH:
        return train(name, prepare("banking77"), f"{MINILM} {SEARCH[name]}")[1]
    if name in LARGE:
        return train_and_test(name, prepare("banking77"), LARGE[name])[1]
    if name.startswith("setfit-"):
        return setfit(name.removeprefix("setfit-"))
    return {"serving": serving, "million": million}.get(name, lambda: compare(name))()


def render():
    done = {p.stem: json.loads(p.read_text()) for p in RESULTS.glob("*.json")}
    rows = []
    for name in filter(done.__contains__, COMPARISONS):
        both = done[name]["dpt"], done[name]["python"]
        overall = "f1_micro" if "f1_micro" in both[0]["test"] else "accuracy"
        cells = [" / ".join(f"{r['test'][m]:.1f}" for r in both) for m in (overall, "f1_macro")]
        seconds = " / ".join(", ".join(f"{s:.0f}" for s in r.get("rounds", [r["cpu_seconds"]])) for r in both)
        rows.append([name, f"{done[name]['rows']:,}", *cells, seconds])
    header = ["Data set", "Rows", "Accuracy or micro-F1", "Macro-F1", "CPU seconds by round"]
    sections.write_table("encoders", header, rows)
    rows = [[f"`{r['flags'].replace(' --steps 300 --eval-every 300', '').replace(MINILM + ' ', '')}`",
             *(f"{e['accuracy']:.1f}, {e['loss']:.3f}" for e in (r["validation"][0], r["validation"][-1])),
             f"{r['cpu_seconds'] / 60:.1f}"] for r in (done[name] for name in SEARCH if name in done)]
    sections.write_table("encoder-search", ["Flags", "Fitted head", "Last step", "CPU minutes"], rows)
    rows = [[f"`{r['flags'].replace('sentence-transformers/', '')}`",
             f"{r['test']['accuracy']:.2f}",
             f"{r['cpu_seconds'] / 60:.1f}"] for r in (done[name] for name in LARGE if name in done)]
    sections.write_table("encoder-large", ["Flags", "Test accuracy", "CPU minutes"], rows)
    rows = [[n, *(f"{r['test']['accuracy']:.1f} in {r['cpu_seconds']:.0f} s"
                  for r in (done[f"few-{n}"]["dpt"], done[f"few-{n}"]["python"], done[f"setfit-{n}"]))]
            for n in (1, 2, 3) if f"setfit-{n}" in done]
    sections.write_table("encoder-few", ["Sample", "dpt", "scikit-learn", "SetFit"], rows)
    rows = [[name, ", ".join(map(str, rates))] for name, rates in done["serving"].items()]
    sections.write_table("encoder-serving", ["System", "Texts per CPU second, three rounds"], rows)


if __name__ == "__main__":
    if sys.argv[1] == "--peer":
        sys.exit(peer(sys.argv[2], pathlib.Path(sys.argv[3])))
    DPT, DATA, WORK = sys.argv[1], *map(pathlib.Path, sys.argv[2:4])
    RESULTS.mkdir(exist_ok=True)
    for experiment in sys.argv[4:]:
        (RESULTS / f"{experiment}.json").write_text(json.dumps(measure(experiment), indent=1) + "\n")
    render()
