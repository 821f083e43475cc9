#!/usr/bin/env python3
"""Export classifiers, run the code of their model cards, and compare the labels with dpt predict.

Usage: check_export.py DPT RUN ROWS [RUN ROWS]...

ROWS is a JSON Lines file with the fields of the run's task.
"""

import json
import pathlib
import subprocess
import sys
import tempfile


def check(dpt, run, path):
    rows = [json.loads(line) for line in open(path)]
    output = subprocess.run([dpt, "predict", run, "--threads", "1"], stdin=open(path), stdout=subprocess.PIPE,
                            check=True).stdout
    want = [json.loads(line) for line in output.splitlines()]
    with tempfile.TemporaryDirectory() as out:
        subprocess.run([dpt, "export", "--adapter", run, "--out", out], check=True)
        code, scope = (pathlib.Path(out) / "README.md").read_text().split("```python")[1].split("```")[0], {}
        exec(code.replace("MODEL", out), scope)
        # Record the logits that the card's code computes.
        logits, encode = [], scope["model"].encode
        scope["model"].encode = lambda *args, **kwargs: logits.append(encode(*args, **kwargs)) or logits[-1]
        got = [scope["predict"](**row) for row in rows]
    wrong = sum(g != w.get("labels", w["label"]) for g, w in zip(got, want, strict=True))
    off = max(abs(p - q) for z, w in zip(logits, want) for p, q in zip(
        (z[0].sigmoid() if "labels" in w else z[0].softmax(0)).tolist(), w["probabilities"].values(), strict=True))
    print(f"{run}: {wrong} of {len(rows)} predictions differ; probabilities differ by at most {off:.2g}")
    return wrong == 0 and off < 1e-4


if __name__ == "__main__":
    sys.exit(not all([check(sys.argv[1], run, rows) for run, rows in zip(sys.argv[2::2], sys.argv[3::2])]))
