"""Stores the named results of an experiment in one file, runs.jsonl, in a directory of docs/results."""

import json


def read(directory):
    """Returns the results by name, in alphabetical order. A later line replaces an earlier one of that name."""
    results = map(json.loads, (directory / "runs.jsonl").read_text().splitlines())
    by_name = {result["name"]: result for result in results}
    return dict(sorted(by_name.items()))


def append(directory, name, result):
    with open(directory / "runs.jsonl", "a") as file:
        print(json.dumps({"name": name} | result), file=file)
