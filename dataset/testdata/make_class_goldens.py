"""Writes class_goldens.jsonl: random labels and predictions, scored by scikit-learn with its defaults.

    python make_class_goldens.py

A case draws its labels and predictions from independent subsets of the classes, so that classes are
absent from either or both. The labels may also include classes that the task lacks.
"""

import json
import pathlib
import random
import warnings

from sklearn import metrics
from sklearn.preprocessing import MultiLabelBinarizer

warnings.simplefilter("ignore")  # An undefined score warns and counts as 0.
rng = random.Random(1)
lines = []
for case in range(300):
    classes = [str(c) for c in range(rng.choice([2, 2, 3, 5, 9]))]
    multi, n = case % 3 == 0, rng.randint(1, 20)
    present = rng.sample(classes, rng.randint(1, len(classes)))
    predicted = rng.sample(classes, rng.randint(1, len(classes)))
    unseen = ["x", "y"][:rng.choice([0, 0, 1, 2])]

    def draw(pool):
        return sorted(rng.sample(pool, rng.randint(0, min(3, len(pool))))) if multi else [rng.choice(pool)]

    labels = [[present[0]]] + [draw(present + unseen) for _ in range(n - 1)]
    predictions = [row if rng.random() < 0.5 and set(row) <= set(classes) else draw(predicted) for row in labels]
    if multi:
        binarizer = MultiLabelBinarizer().fit([classes, *labels])
        y, p, names = binarizer.transform(labels), binarizer.transform(predictions), list(binarizer.classes_)
    else:
        y, p = [row[0] for row in labels], [row[0] for row in predictions]
        names = sorted({*y, *p})
    scores = {"accuracy": metrics.accuracy_score(y, p), "f1_macro": metrics.f1_score(y, p, average="macro")}
    if multi:
        scores["f1_micro"] = metrics.f1_score(y, p, average="micro")
    else:
        scores["em"] = scores["accuracy"]
        if len(classes) == 2:
            scores["f1"] = scores["f1a"] = metrics.f1_score([v == "1" for v in y], [v == "1" for v in p])
    report = {name: [round(100 * float(v), 8) for v in row[:3]] + [int(row[3])]
              for name, *row in zip(names, *metrics.precision_recall_fscore_support(y, p))}
    lines.append(json.dumps({
        "classes": classes, "multi": multi, "labels": [",".join(row) for row in labels],
        "predictions": [", ".join(row) for row in predictions],
        "scores": {name: round(100 * float(v), 8) for name, v in scores.items()}, "report": report,
    }, separators=(",", ":")))
pathlib.Path(__file__).with_name("class_goldens.jsonl").write_text("\n".join(lines) + "\n")
