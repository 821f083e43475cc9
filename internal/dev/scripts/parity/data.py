"""Compares the batches of a custom task with those of Hugging Face datasets and Transformers.

    python data.py --dpt ../../../../bin/dpt --tokenizer DIR

It writes a three-class dataset as CSV, JSON lines and Parquet, then loads, formats and tokenizes
each with T5's tokenizer.json in DIR. The IDs must match `dpt data batches` for three epochs,
with each example appearing once per epoch. The exit status is 0 on success.
"""

import argparse
import json
import pathlib
import random
import subprocess
import tempfile

import datasets
from transformers import DataCollatorForSeq2Seq, PreTrainedTokenizerFast

DESCRIPTION = """
name = "reviews"
source = "review: {text} price: {price} new: {new}"
answer = "stars"
labels = ["bad", "so-so", "very good"]
"""
LABELS = ["bad", "so-so", "very good"]
BATCH, EPOCHS, MAX_SOURCE, MAX_TARGET = 16, 3, 40, 4
WORDS = ["good", "bad", "the", "soup", "was", "caf\u00e9", "\u65e5\u672c", "don't", "1,000", "\u201cfine\u201d", "  ",
         "a,b", '"x"', "\U0001f600", "&amp;", "it's"]


def rows(rng, count):
    for _ in range(count):
        yield {
            "text": " ".join(rng.choice(WORDS) for _ in range(rng.randrange(1, 40))),
            "price": rng.choice([1.0, 2.5, 1e-7, 1234567.0, 1e16, round(rng.random() * 100, 2)]),
            "new": rng.random() < 0.5,
            "stars": rng.randrange(3),
        }


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--dpt", required=True, type=pathlib.Path)
    parser.add_argument("--tokenizer", required=True, type=pathlib.Path)
    args = parser.parse_args()
    datasets.disable_progress_bars()
    tokenizer = PreTrainedTokenizerFast(
        tokenizer_file=str(args.tokenizer / "tokenizer.json"), pad_token="<pad>", eos_token="</s>", unk_token="<unk>")
    collate = DataCollatorForSeq2Seq(tokenizer, padding=True, return_tensors="np")
    made = datasets.Dataset.from_list(list(rows(random.Random(5), 203)))
    first = None
    for name, write in {
        "csv": made.to_csv, "jsonl": lambda path: made.to_json(path), "parquet": made.to_parquet,
    }.items():
        with tempfile.TemporaryDirectory() as place:
            place = pathlib.Path(place)
            (place / "reviews.toml").write_text(DESCRIPTION)
            file = place / f"train.{name}"
            write(str(file))
            data = datasets.load_dataset({"jsonl": "json"}.get(name, name), data_files=str(file), split="train",
                                         cache_dir=str(place / "cache"))

            def encode(row):
                source = "review: {text} price: {price} new: {new}".format(**row)
                out = tokenizer(source, max_length=MAX_SOURCE, truncation=True)
                out["labels"] = tokenizer(text_target=LABELS[row["stars"]], max_length=MAX_TARGET,
                                          truncation=True)["input_ids"]
                return out

            data = data.map(encode, remove_columns=data.column_names)
            steps = -(-len(data) // BATCH)
            out = subprocess.run(
                [args.dpt, "data", "batches", "--task", place / "reviews.toml", "--tokenizer", args.tokenizer,
                 "--batch-size", str(BATCH),
                 "--max-source-length", str(MAX_SOURCE), "--max-target-length", str(MAX_TARGET),
                 "--count", str(EPOCHS * steps)],
                check=True, capture_output=True, text=True).stdout
        lines = [json.loads(line) for line in out.splitlines()]
        for epoch in range(EPOCHS):
            seen = sorted(int(x["id"]) for x in lines if (x["step"] - 1) // steps == epoch)
            assert seen == list(range(len(data))), f"{name}: epoch {epoch + 1} does not have each example once"
        for step in range(1, EPOCHS * steps + 1):
            batch = [x for x in lines if x["step"] == step]
            want = collate([data[int(x["id"])] for x in batch])
            for i, x in enumerate(batch):
                source = want["input_ids"][i][want["attention_mask"][i] == 1].tolist()
                target = [t for t in want["labels"][i].tolist() if t != -100]
                assert (x["source"], x["target"]) == (source, target), \
                    f"{name}: step {step}, example {x['id']}: {x}, want {source} and {target}"
        assert first in (None, out), f"{name}: the batches differ from those of the first format"
        first = out
        print(f"{name}: {EPOCHS * steps} batches of {len(data)} examples agree with datasets {datasets.__version__}")


if __name__ == "__main__":
    main()
