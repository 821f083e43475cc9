"""Writes item_goldens.jsonl: scikit-learn's micro averages for random lists of items."""

import json
import pathlib
import random

from sklearn.metrics import precision_recall_fscore_support
from sklearn.preprocessing import MultiLabelBinarizer

ITEMS = ["Ada", "ada", "New York", "York", "1,000", "Rome", "@kim"]
rng = random.Random(1)
binarize = MultiLabelBinarizer().fit([ITEMS]).transform

with open(pathlib.Path(__file__).with_name("item_goldens.jsonl"), "w") as out:
    for rows in [1, 1, 2, 2, 3, 5, 8, 13] * 3:
        targets, predictions = ([rng.choices(ITEMS, k=rng.choice([0, 0, 1, 2, 4])) for _ in range(rows)] for _ in "tp")
        scores = precision_recall_fscore_support(
            binarize(targets), binarize(predictions), average="micro", zero_division=0)
        scores = {"item_" + name: 100 * x for name, x in zip(["precision", "recall", "f1"], scores)}
        print(json.dumps({"targets": targets, "predictions": list(map(", ".join, predictions)), "scores": scores}),
              file=out)
