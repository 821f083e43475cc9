"""Measures batch generation against CTranslate2, and serving latency beside heavy requests.

    ct2-transformers-converter --model MODEL_DIR --output_dir CT2_DIR
    python inference.py batch DPT MODEL_DIR CT2_DIR banking77/test.csv [ROUNDS]
    python inference.py latency DPT RUN [REQUESTS]

Both use two threads and print table rows for docs/results/speed.md. RUN must have labels and no head.
"""

import concurrent.futures
import contextlib
import csv
import json
import math
import pathlib
import re
import statistics
import subprocess
import sys
import time
import urllib.request


def ctranslate2_predict(model, converted, batch_size):
    sys.modules["torch"] = sys.modules["transformers"] = None  # Only its converters need these slow imports.
    import ctranslate2
    import tokenizers

    tokenizer = tokenizers.Tokenizer.from_file(model + "/tokenizer.json")
    translator = ctranslate2.Translator(converted, compute_type="float32", intra_threads=2)
    sources = [tokenizer.encode(json.loads(line)).tokens for line in sys.stdin]
    for r in translator.translate_batch(sources, beam_size=1, max_batch_size=int(batch_size), max_decoding_length=128):
        print(json.dumps(tokenizer.decode([tokenizer.token_to_id(t) for t in r.hypotheses[0]])))


def batch(dpt, model, converted, data, rounds=3):
    with open(data, newline="") as f:
        rows = list(csv.DictReader(f))[::16][:192]
    stdin = "".join(json.dumps("translate English to German: " + row["text"]) + "\n" for row in rows)
    commands = {"dpt predict": [dpt, "predict", "--model", model, "--threads", "2"]}
    for size in "32", "192":
        commands[f"CTranslate2, batches of {size}"] = [sys.executable, __file__, "ctranslate2", model, converted, size]
    times, outputs = {name: [] for name in commands}, {}
    for name in list(commands) * int(rounds):
        began = time.monotonic()
        out = subprocess.check_output(commands[name], input=stdin, text=True)
        times[name].append(time.monotonic() - began)
        print(f"{name}: {times[name][-1]:.2f} s", file=sys.stderr)
        outputs[name] = [json.loads(line) for line in out.splitlines()]
    for name, seconds in times.items():
        equal = sum(a == b for a, b in zip(outputs[name], outputs["dpt predict"], strict=True))
        print(f"| {name} | {statistics.median(seconds):.2f} | {', '.join(f'{s:.2f}' for s in seconds)} | {equal} |")


@contextlib.contextmanager
def serve(dpt, *args):
    """Yields the URL and the process of a server."""
    with subprocess.Popen([dpt, "serve", *args, "--listen", "127.0.0.1:0"], stderr=subprocess.PIPE, text=True) as p:
        try:
            yield next(m[0] for line in p.stderr if (m := re.search(r"http://127\S+", line))), p
        finally:
            p.kill()


def post(url, body):
    with urllib.request.urlopen(url, json.dumps(body).encode()) as response:
        return json.load(response)


def latency(dpt, run, requests=100):
    long = {"source": "translate English to German: " + "The old man walks to the sea. " * 31}
    loads = {
        "none": None,
        "1,024 sources of 256 tokens": ("generate", dict(inputs=[long] * 1024)),
        "the same with 64 beams": ("generate", dict(inputs=[long] * 1024, num_beams=64)),
        "128 sources, 1,024 targets of 128 tokens": ("score", dict(inputs=[long] * 128, targets=["the " * 127] * 1024)),
    }
    idle = None
    for name, load in loads.items():
        with concurrent.futures.ThreadPoolExecutor() as pool, serve(dpt, run, "--threads", "2") as (url, server):
            small = url + "v1/classify", dict(inputs=["My card still has not arrived"])
            post(*small)
            heavy, times = load and pool.submit(post, url + "v1/" + load[0], load[1]), []
            for _ in range(int(requests)):
                began = time.monotonic()
                post(*small)
                times.append(1000 * (time.monotonic() - began))
            assert not (heavy and heavy.done()), heavy.exception()
            peak = int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{server.pid}/status").read_text())[1]) >> 10
        median, p99 = statistics.median(times), sorted(times)[math.ceil(0.99 * len(times)) - 1]
        idle = idle or median
        print(f"| {name} | {median:.0f} | {p99:.0f} | {p99 / idle:.1f} | {peak} |", flush=True)


if __name__ == "__main__":
    {"batch": batch, "latency": latency, "ctranslate2": ctranslate2_predict}[sys.argv[1]](*sys.argv[2:])
