#!/usr/bin/env python3
"""Compare dpt tokenize with the tokenizers of Transformers on multilingual and adversarial text.

Usage: check_tokenizers.py DPT MODEL... [--text FILE...]

The corpus holds every Unicode code point in two contexts, random mixtures of scripts, marks, white
space and special tokens, words from the model's vocabulary, and the lines of the given files.
"""

import argparse
import json
import random
import subprocess
import sys

import transformers
from huggingface_hub import snapshot_download

RANGES = [(0x20, 0x7E), (0x61, 0x7A), (0, 0xFF), (0x100, 0x24F), (0x300, 0x36F), (0x370, 0x52F), (0x590, 0x6FF),
          (0x900, 0xDFF), (0xE00, 0xFFF), (0x1100, 0x11FF), (0x2000, 0x21FF), (0x3000, 0x30FF), (0x4E00, 0x9FFF),
          (0xAC00, 0xD7A3), (0xFB00, 0xFFFF), (0x1F1E6, 0x1F6FF)]


def random_text(r, extras):
    run = lambda: "".join(chr(r.randint(*span)) for span in [r.choice(RANGES)] * r.randint(1, 5))
    return "".join(run() if r.random() < 0.7 else r.choice(extras) for _ in range(r.randint(1, 12)))


def corpora(tokenizer, files):
    r = random.Random(1)
    points = [chr(c) for c in range(0x110000) if not 0xD800 <= c < 0xE000]
    yield "code points", [f"a{c}b {c}" for c in points if c < "\U00033480" or "\U000e0000" <= c < "\U000e0200"
                          or r.random() < 0.002]
    extras = [" ", " ", "  ", "\t", "\n", "\u200d", "x" * 101, *tokenizer.all_special_tokens]
    yield "random", [random_text(r, extras) for _ in range(50_000)]
    words = [piece.replace("##", "").replace("▁", " ").replace("Ġ", " ") for piece in sorted(tokenizer.get_vocab())]
    yield "vocabulary", [r.choice(["", " "]).join(r.choices(words, k=r.randint(1, 12))) for _ in range(50_000)]
    yield "files", [line for name in files for line in open(name, encoding="utf-8")]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dpt")
    parser.add_argument("models", nargs="+")
    parser.add_argument("--text", nargs="*", default=[])
    args, failed = parser.parse_args(), False
    for model in args.models:
        directory = snapshot_download(model, allow_patterns=["*.json", "*.txt", "*.model"])
        tokenizer = transformers.AutoTokenizer.from_pretrained(directory)
        for name, texts in corpora(tokenizer, args.text):
            lines = "".join(json.dumps(text) + "\n" for text in texts)
            got = subprocess.run([args.dpt, "tokenize", "--tokenizer", directory], input=lines, text=True,
                                 stdout=subprocess.PIPE, check=True).stdout.splitlines()
            want = tokenizer(texts, add_special_tokens=False)["input_ids"] if texts else []
            wrong = [(t, g, w) for t, g, w in zip(texts, map(json.loads, got), want, strict=True) if g != w]
            print(f"{model}, {name}: {len(wrong)} of {len(texts)} texts differ", flush=True)
            for text, g, w in sorted(wrong, key=lambda case: len(case[0]))[:: len(wrong) // 6 + 1]:
                print(f"  {text!a}: got {g}, want {w}")
            failed = failed or bool(wrong)
    sys.exit(failed)


if __name__ == "__main__":
    main()
