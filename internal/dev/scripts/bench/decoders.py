#!/usr/bin/env python3
"""Benchmarks a decoder-only model on one thread, in CPU time, and updates docs/results/speed.md.

    decoders.py DPT DATA WORK generation RUN LLAMA_SERVER
    decoders.py DPT DATA WORK memory

DPT, DATA and WORK are as for results/custom.py. RUN is a LoRA run of results/decoders.py.
"""

import concurrent.futures
import contextlib
import json
import pathlib
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time

import psutil
import torch
import transformers
from safetensors.torch import save_file

from bench import inference
from results import custom
import sections
from results.decoders import MODEL

QUESTIONS, SLOTS, NEW_TOKENS, ROUNDS = 64, 32, 32, 3
PORT = 18471
QWEN = dict(vocab_size=151936, hidden_size=1536, intermediate_size=8960, num_hidden_layers=28, num_attention_heads=12,
            num_key_value_heads=2, tie_word_embeddings=True, eos_token_id=2)


def cpu_seconds(process):
    return sum(process.cpu_times()[:4]) + sum(sum(p.cpu_times()[:2]) for p in process.children(recursive=True))


def train(model, task, steps, flags, observe):
    """Runs a job, and calls observe with its process until the last step ends."""
    with tempfile.TemporaryDirectory() as out:
        flags = f"--steps {steps} --threads 1 --eval-every -1 --quiet {flags}".split()
        job = psutil.Popen([custom.DPT, "train", "--model", model, "--task", task, "--out", out, *flags],
                           stdout=subprocess.DEVNULL)
        metrics = pathlib.Path(out, "metrics.jsonl")
        while not metrics.exists() or metrics.read_text().count("\n") < steps:
            assert job.poll() is None, "the job failed"
            with contextlib.suppress(psutil.NoSuchProcess):
                observe(job)
            time.sleep(0.2)
        job.wait()


def random_task(name, source, target):
    """Writes a tokenizer without a chat template, and a task whose examples have no common prefix."""
    root, tokenizer = custom.WORK / name, transformers.AutoTokenizer.from_pretrained(MODEL)
    tokenizer.chat_template = None
    tokenizer.save_pretrained(root)
    words = sorted(" " + w[1:] for w in tokenizer.get_vocab() if re.fullmatch("Ġ[a-z]{4,}", w))
    text = lambda tokens: "".join(random.choices(words, k=tokens - 1))  # A newline or the end token follows.
    rows = [(text(source), text(target)) for _ in range(128)]
    (root / "train.jsonl").write_text("".join(json.dumps({"text": x, "answer": y}) + "\n" for x, y in rows))
    (root / "task.toml").write_text('name = "random"\nsource = "{text}"\nanswer = "answer"\nlabels = []\n')
    return root


def load_tokenizer(model):
    return transformers.AutoTokenizer.from_pretrained(model, padding_side="left")


def llama_cpp(server, path, prompts):
    """Returns the generated texts and the server's CPU seconds for them."""
    flags = f"--port {PORT} -t 1 -c {128 * SLOTS} -np {SLOTS} -kvu -ctk f32 -ctv f32 -fa off --log-disable"
    process = psutil.Popen([server, "-m", path, *flags.split()])
    complete = lambda ids: inference.post(
        f"http://127.0.0.1:{PORT}/completion", dict(prompt=ids, n_predict=NEW_TOKENS, temperature=0))["content"]
    try:
        while process.poll() is None:
            with contextlib.suppress(OSError):
                complete(prompts[0])
                break
            time.sleep(0.5)
        start = cpu_seconds(process)
        with concurrent.futures.ThreadPoolExecutor(SLOTS) as pool:
            return list(pool.map(complete, prompts)), cpu_seconds(process) - start
    finally:
        process.terminate()
        process.wait()  # Otherwise its CPU time would count toward the next command.


def generation(run, server):
    questions, run = [x for x, _ in custom.read("disfl")["val"][:QUESTIONS]], custom.WORK / "runs" / run
    merged, gguf = custom.WORK / "merged", custom.WORK / "merged.gguf"
    for kind, out in ("merged", merged), ("gguf", gguf):
        subprocess.run([custom.DPT, "export", run, "--format", kind, "--out", out, "--force"], check=True)
    lines = [json.dumps({"text": q}) + "\n" for q in questions]
    predict = lambda lines: custom.dpt("predict", run, "--max-target-length", NEW_TOKENS, stdin="".join(lines))
    tokenizer, model = load_tokenizer(merged), transformers.AutoModelForCausalLM.from_pretrained(merged)
    prompts = tokenizer.apply_chat_template(
        [[{"role": "user", "content": q}] for q in questions], add_generation_prompt=True, return_dict=False)

    def with_dpt():
        (_, loading), (out, seconds) = predict([]), predict(lines)
        return [json.loads(line) for line in out.splitlines()], seconds - loading

    def with_transformers():
        start, texts = time.process_time(), []
        for i in range(0, QUESTIONS, SLOTS):
            batch = tokenizer.pad({"input_ids": prompts[i:i + SLOTS]}, return_tensors="pt")
            ids = model.generate(**batch, max_new_tokens=NEW_TOKENS, do_sample=False)
            texts += tokenizer.batch_decode(ids[:, batch["input_ids"].shape[1]:], skip_special_tokens=True)
        return texts, time.process_time() - start

    systems = {
        "dpt predict": with_dpt,
        f"Transformers, batches of {SLOTS}": with_transformers,
        f"llama-server, {SLOTS} slots": lambda: llama_cpp(server, gguf, prompts),
    }
    rounds = [[measure() for measure in systems.values()] for _ in range(ROUNDS)]
    equal = lambda texts: sum(a.strip() == b.strip() for a, b in zip(rounds[0][0][0], texts))
    table = [[name, ", ".join(f"{seconds:.1f}" for _, seconds in runs), min(equal(texts) for texts, _ in runs)]
             for name, runs in zip(systems, zip(*rounds))]
    print(table)
    sections.write_table("decoder-generation", ["System", "CPU seconds by round", "Outputs equal to ours"], table)


def memory():
    root = random_task("qwen", 256, 256)
    config = transformers.Qwen2Config(**QWEN, architectures=["Qwen2ForCausalLM"])
    config.save_pretrained(root)
    with torch.device("meta"):
        shapes = {name: p.shape for name, p in transformers.Qwen2ForCausalLM(config).named_parameters()}
    noise = (0.02 * torch.randn(1 << 24)).bfloat16()
    fill = lambda shape: noise.repeat(-(-shape.numel() // len(noise)))[:shape.numel()].view(shape).clone()
    save_file({name: fill(shape) + ("norm" in name) for name, shape in shapes.items()}, root / "model.safetensors")
    peaks = [0, 0]

    def observe(job):
        usage = [p.memory_info() for p in [job, *job.children(recursive=True)]]
        peaks[:] = max(peaks[0], sum(m.rss - m.shared for m in usage)), max(peaks[1], *(m.rss for m in usage))

    try:
        train(root, root / "task.toml", 1, "--method lora --batch-size 2 --max-target-length 256", observe)
    finally:
        shutil.rmtree(root)
    row = [f"{sum(s.numel() for s in shapes.values()):,}", *(f"{n / 2**30:.1f}" for n in peaks)]
    print(row)
    sections.write_table("decoder-memory", ["Parameters", "Peak anonymous memory, GiB", "Peak RSS, GiB"], [row])


if __name__ == "__main__":
    if len(sys.argv) < 5:
        sys.exit(__doc__)
    custom.DPT, custom.DATA, custom.WORK = (pathlib.Path(p).resolve() for p in sys.argv[1:4])
    custom.MODEL = MODEL
    torch.set_num_threads(1)
    print(sections.cpu(), torch.__version__, transformers.__version__)
    {"generation": generation, "memory": memory}[sys.argv[4]](*sys.argv[5:])
