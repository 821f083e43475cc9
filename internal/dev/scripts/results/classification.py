#!/usr/bin/env python3
"""Reproduces docs/results/classification/README.md.

Usage: classification.py DPT DATA WORK [EXPERIMENT...]

DPT is the binary. DATA holds the published files of the data sets, and WORK receives the runs. Each
experiment appends a line to docs/results/classification/runs.jsonl. The experiments are:

    SET.default     dpt train without flags, scored on the test split
    SET.tfidf       TF-IDF and a linear SVM, scored on the test split
    SET.sklearn     the default encoder and logistic regression, scored on the test split
    SET.ENCODER     a head on e5, minilm or multilingual, validated on a sample of the training split
    SET.all-RATE    100 steps of per-layer DPT after the fit, validated on the same sample
    SET.input-RATE  the same with a prompt at the input

Every system runs on one thread. CPU times cover loading and training, and exclude the test split.
"""

import csv
import functools
import json
import os
import pathlib
import random
import shutil
import subprocess
import sys
import time

import sections
from results import experiments, store

os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1", TOKENIZERS_PARALLELISM="false")

RESULTS = sections.ROOT / "docs/results/classification"
ENCODERS = {
    "e5": "intfloat/e5-small-v2",
    "minilm": "sentence-transformers/all-MiniLM-L6-v2",
    "multilingual": "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2",
}
TITLES = {
    "trec": "TREC questions", "sst2": "SST-2", "movie-reviews": "Long movie reviews", "banking77": "Banking77",
    "poem": "Poem sentiment", "nusax": "NusaX, Indonesian",
}
PROMPTS = {"all": "--prompt-layers all --bottleneck 4 --optimizer muon",
           "input": "--prompt-layers input --bottleneck 10 --optimizer adamw"}
# These are the sizes of the samples for selection. Where there are no validation examples, the head
# is cross-validated.
TRAINING = {"trec": 4452, "sst2": 2000, "banking77": 1500, "goemotions": 1500, "movie-reviews": 100}
VALIDATION = {"trec": 1000, "sst2": 1000}


def read(name):
    """Returns the training and test examples of a data set, as lists of (text, label or labels)."""
    return [read_split(name, split) for split in ("train", "test")]


def read_split(name, split):
    def table(path, **options):
        with open(DATA / path, newline="") as file:
            return list(csv.reader(file, **options))

    def tsv(path):
        return table(path, delimiter="\t", quoting=csv.QUOTE_NONE)

    if name == "poem":
        return [(text, f"class {label}") for _, text, label in tsv(f"poem-sentiment/{split}.tsv")]
    if name == "nusax":
        return [(text, label) for _, text, label in table(f"nusax-indonesian/{split}.csv")[1:]]
    if name == "goemotions":
        return [(text, [f"class {label}" for label in labels.split(",")])
                for text, labels, _ in tsv(f"goemotions/{split}.tsv")]
    return table(f"{name}/{split}.csv")[1:]


def write(experiment, **splits):
    """Writes examples as JSON lines, and returns their directory."""
    root = WORK / experiment
    root.mkdir(parents=True, exist_ok=True)
    for split, rows in splits.items():
        (root / f"{split}.jsonl").write_text("".join(json.dumps({"text": x, "label": y}) + "\n" for x, y in rows))
    return root


def sample(name):
    """Returns the splits on which settings are selected. They come from the training split."""
    rows = read(name)[0]
    if name in VALIDATION:
        random.Random(0).shuffle(rows)
        return dict(val=rows[:VALIDATION[name]], train=rows[VALIDATION[name]:][:TRAINING[name]])
    return dict(train=random.Random(0).sample(rows, TRAINING[name]) if name in TRAINING else rows)


def dpt(*args):
    """Returns the output and the CPU seconds of a command."""
    before = experiments.children_seconds()
    output = subprocess.check_output([DPT, *args, "--threads", "1"], text=True)
    return output, round(experiments.children_seconds() - before, 1)


def train_classifier(experiment, root, flags=""):
    """Trains on the files in root, and returns the run's directory and its result."""
    out = WORK / "runs" / experiment
    shutil.rmtree(out, ignore_errors=True)
    _, seconds = dpt("train", "--data", root / "train.jsonl", "--text-column", "text", "--label-column", "label",
                     "--out", out, *flags.split())
    scores = [{"step": e["step"], "loss": e["loss"], **e["metrics"]}
              for e in experiments.read_lines(out / "eval.jsonl")]
    return out, {"flags": flags, "cpu_seconds": seconds, "validation": scores}


def default(name, experiment):
    train, test = read(name)
    root = write(experiment, train=train, test=test)
    out, result = train_classifier(experiment, root)
    output, _ = dpt("eval", out, "--data", root / "test.jsonl", "--json")
    scores = json.loads(output)
    result["test"] = {metric: scores[metric] for metric in ("accuracy", "f1_micro", "f1_macro") if metric in scores}

    spec = json.loads((out / "job.json").read_text())["settings"]
    model = pathlib.Path(spec["model"]).parents[1].name.removeprefix("models--").replace("--", "/")
    return {"model": model, "method": spec["method"], "steps": spec["steps"], "rows": len(train),
            "test_rows": len(test), **result}


def baseline(name, vectorize, classifier):
    """Fits a classifier of scikit-learn. vectorize(texts) returns a function that computes features."""
    from sklearn import metrics, multiclass, preprocessing

    (texts, labels), (test, want) = (map(list, zip(*rows)) for rows in read(name))
    if isinstance(labels[0], list):
        binarizer = preprocessing.MultiLabelBinarizer().fit(labels)
        labels, want = binarizer.transform(labels), binarizer.transform(want)
        classifier = multiclass.OneVsRestClassifier(classifier)
    start = time.process_time()
    features = vectorize(texts)
    classifier.fit(features(texts), labels)
    seconds = round(time.process_time() - start, 1)
    got = classifier.predict(features(test))
    return {"cpu_seconds": seconds, "test": {
        "accuracy": 100 * metrics.accuracy_score(want, got),
        **{f"f1_{a}": 100 * metrics.f1_score(want, got, average=a, zero_division=0) for a in ("micro", "macro")}}}


def tfidf(name):
    from sklearn import feature_extraction, svm

    vectorizer = feature_extraction.text.TfidfVectorizer(ngram_range=(1, 2), sublinear_tf=True)
    return baseline(name, lambda texts: vectorizer.fit(texts).transform, svm.LinearSVC(random_state=0))


def embed(encoder, prefix, texts):
    """Returns the mean token features of each text, over windows of 256 tokens that each have the prefix."""
    import numpy
    import torch

    tokenizer = encoder.tokenizer
    start = [tokenizer.cls_token_id, *tokenizer.encode(prefix, add_special_tokens=False)]
    room = min(256, encoder.max_seq_length) - len(start) - 1
    windows = []
    for index, ids in enumerate(tokenizer(texts, add_special_tokens=False, verbose=False)["input_ids"]):
        windows += [(index, [*start, *ids[i:i + room], tokenizer.sep_token_id]) for i in range(0, len(ids) or 1, room)]
    windows.sort(key=lambda window: len(window[1]))

    sums = numpy.zeros((len(texts), encoder[0].auto_model.config.hidden_size))
    counts = numpy.zeros((len(texts), 1))
    for first in range(0, len(windows), 16):
        indexes, ids = zip(*windows[first:first + 16])
        batch = tokenizer.pad({"input_ids": list(ids)}, return_tensors="pt")
        with torch.inference_mode():
            states = encoder[0].auto_model(**batch).last_hidden_state
        mask = batch["attention_mask"].unsqueeze(-1)
        numpy.add.at(sums, list(indexes), (states * mask).sum(1).numpy())
        numpy.add.at(counts, list(indexes), mask.sum(1).numpy())
    return sums / counts


def sklearn(name):
    """Standardizes the features of all windows, and cross-validates C."""
    import torch
    from sentence_transformers import SentenceTransformer
    from sklearn import linear_model, model_selection, pipeline, preprocessing

    torch.set_num_threads(1)
    model = ENCODERS["multilingual" if name == "nusax" else "e5"]
    prefix = "query: " if model == ENCODERS["e5"] else ""
    search = model_selection.GridSearchCV(linear_model.LogisticRegression(max_iter=300),
                                          {"C": [0.001, 0.003, 0.01, 0.03, 0.1, 0.3]}, cv=3, scoring="neg_log_loss")
    classifier = pipeline.make_pipeline(preprocessing.StandardScaler(), search)

    def load(_):
        return functools.partial(embed, SentenceTransformer(model, device="cpu").eval(), prefix)

    return {"model": model, **baseline(name, load, classifier)}


def measure(experiment):
    name, system = experiment.split(".", 1)
    if system == "default":
        return default(name, experiment)
    if system in ("tfidf", "sklearn"):
        return {"tfidf": tfidf, "sklearn": sklearn}[system](name)
    if system in ENCODERS:
        flags = f"--model {ENCODERS[system]} --method head"
    else:
        layers, rate = system.split("-")
        flags = f"--model {ENCODERS['e5']} --method dpt {PROMPTS[layers]} --lr {rate} --batch-size 16"
        flags += " --steps 101 --eval-every 101"
    return train_classifier(experiment, write(experiment, **sample(name)), flags)[1]


def render():
    done = store.read(RESULTS)
    rows = []
    for name, title in TITLES.items():
        ours = done[f"{name}.default"]
        systems = "default", "tfidf", "sklearn"
        scores = [f"{done[f'{name}.{system}']['test']['accuracy']:.1f}" for system in systems]
        method = {"dpt": "head, then DPT", "head": "head"}[ours["method"]]
        rows.append([title, f"{ours['rows']:,}", *scores, method, f"{ours['cpu_seconds'] / 60:.1f}"])
    header = ["Data set", "Rows", "dpt", "TF-IDF", "scikit-learn", "Method", "CPU minutes"]
    sections.write_table("classification", header, rows)


if __name__ == "__main__":
    DPT, DATA, WORK = sys.argv[1], *map(pathlib.Path, sys.argv[2:4])
    for experiment in sys.argv[4:]:
        store.append(RESULTS, experiment, measure(experiment))
    render()
