#!/usr/bin/env python3
"""Trains on conversations, and compares dpt with Transformers, the openai client and llama.cpp.

Usage: check_chat.py DPT LLAMA_SERVER DISFL_QA_JSON MODEL...

For each decoder-only MODEL, it checks the training tokens and their loss mask, serves a LoRA and a
prompt to concurrent clients, and compares the greedy outputs of the merged and GGUF exports.
"""

import concurrent.futures
import contextlib
import functools
import json
import pathlib
import re
import subprocess
import sys
import tempfile

import openai
import torch
import transformers

from check_replies import free_address, post, serving

DPT, LLAMA_SERVER, DATA = sys.argv[1:4]
SYSTEM = dict(role="system", content="Rewrite each question without the speaker's corrections.")
METHODS = "lora", "per-layer-dpt"
TRAIN, HELD_OUT, NEW_TOKENS = 24, 6, 16


def dpt(*args):
    return subprocess.run([DPT, *args], text=True, stdout=subprocess.PIPE, check=True).stdout


def conversations():
    """Yields conversations of one to three exchanges, some with a system message or white space."""
    rows = iter(json.load(open(DATA)).values())
    for i in range(TRAIN + HELD_OUT):
        messages = [SYSTEM] if i % 2 else []
        for _, row in zip(range(1 + i % 3), rows):
            pad = " " * (i % 5 == 0)
            messages += [dict(role="user", content="\n" * len(pad) + row["disfluent"] + pad),
                         dict(role="assistant", content=pad + row["original"] + pad)]
        yield messages


def encode(tokenizer, messages, prompt=True, **arguments):
    return tokenizer.apply_chat_template(messages, add_generation_prompt=prompt, return_dict=False, **arguments)


def check_tokens(tokenizer, train, flags):
    lines = dpt("data", "batches", *flags, "--steps", "1", "--batch-size", str(TRAIN)).splitlines()
    assert len(lines) == TRAIN
    for line in map(json.loads, lines):
        messages = train[int(line["id"].split(":")[1]) - 1]
        want = encode(tokenizer, messages, prompt=False, enable_thinking=False, date_string="26 Jul 2024")
        while want[-1] != tokenizer.eos_token_id:  # An example ends with its last reply.
            want.pop()
        assert line["source"] + [max(i, ~i) for i in line["target"]] == want, messages
        labels = tokenizer.decode([i for i in line["target"] if i >= 0]).split(tokenizer.eos_token)
        replies = [m["content"].strip() for m in messages if m["role"] == "assistant"]
        assert [x.strip() for x in labels] == replies + [""]


def check_serving(runs, requests, tokenizer):
    """Returns the LoRA's replies. Concurrent streams on both adapters must equal single requests."""
    address = free_address()
    command = [DPT, "serve", "--adapter-dir", runs, "--listen", address, "--threads", "1", "--timeout", "10m"]
    with serving(address, "v1/models", command):
        chat = openai.OpenAI(base_url=f"http://{address}/v1", api_key="unused").chat.completions
        cases = [dict(model=name, messages=m, max_tokens=NEW_TOKENS) for name in METHODS for m in requests]
        alone = [chat.create(**case) for case in cases]
        assert [r.usage.prompt_tokens for r in alone] == [len(encode(tokenizer, c["messages"])) for c in cases]
        with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:
            streamed = pool.map(lambda case: "".join(
                chunk.choices[0].delta.content for chunk in chat.create(**case, stream=True)), cases)
            assert list(streamed) == [r.choices[0].message.content for r in alone]
        for reply in alone[0].choices[0].message, alone[0].choices[0].message.model_dump():
            chat.create(model="lora", messages=[*requests[0], reply, dict(role="user", content="Why?")], max_tokens=2)
    return [r.choices[0].message.content for r in alone[:len(requests)]]


@contextlib.contextmanager
def llama_server(path):
    """Yields a function that posts a request."""
    address = free_address()
    flags = f"--port {address.partition(':')[2]} --jinja -t 1 -c 1024 -np 1 -ctk f32 -ctv f32 -fa off".split()
    with serving(address, "health", [LLAMA_SERVER, "-m", path, *flags]):
        yield functools.partial(post, address)


def check(model, work):
    train = list(conversations())
    train, requests = train[:TRAIN], [messages[:-1] for messages in train[TRAIN:]]
    (work / "train.jsonl").write_text("".join(json.dumps(dict(messages=m)) + "\n" for m in train))
    (work / "task.toml").write_text('name = "chat"\nmessages = "messages"\n')
    flags = ["--model", model, "--task", work / "task.toml"]
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)
    check_tokens(tokenizer, train, flags)
    for method in METHODS:
        dpt("train", *flags, "--out", work / "runs" / method,
            *f"--method {method} --steps 4 --batch-size 2 --lr 0.003 --threads 1 --quiet".split())
    tokenizer = transformers.AutoTokenizer.from_pretrained(work / "runs/lora/adapter")
    replies = check_serving(work / "runs", requests, tokenizer)
    adapter, card = work / "runs/lora/adapter", {}
    code = re.search(r"```python\n(.*?)```", (adapter / "README.md").read_text(), re.S)[1]
    exec(code.replace("ADAPTER", str(adapter)), card)
    assert all(encode(card["tokenizer"], m) == encode(tokenizer, m) for m in requests)

    dpt("export", work / "runs/lora", "--format", "merged", "--out", work / "merged")
    dpt("export", work / "runs/lora", "--format", "gguf", "--out", work / "model.gguf")
    tokenizer = transformers.AutoTokenizer.from_pretrained(work / "merged")
    merged = transformers.AutoModelForCausalLM.from_pretrained(work / "merged")
    valid = lambda text: re.sub("\ufffd+", "\ufffd", text)  # Random weights generate invalid UTF-8.
    compared = 0
    with llama_server(work / "model.gguf") as request:
        for messages, reply in zip(requests, replies, strict=True):
            ids = encode(tokenizer, messages)
            output = merged.generate(torch.tensor([ids]), max_new_tokens=NEW_TOKENS, do_sample=False)
            want = output[0, len(ids):].tolist()
            assert valid(tokenizer.decode(want, skip_special_tokens=True)) == valid(reply), (want, reply)
            prompt = request("apply-template", messages=messages)["prompt"]
            assert request("tokenize", content=prompt, add_special=True)["tokens"] == ids, prompt
            for i, token in enumerate(want):  # The server fails on a reply that is not valid UTF-8.
                if "\ufffd" not in tokenizer.decode([token]):
                    got = request("completion", prompt=ids + want[:i], n_predict=1, temperature=0, return_tokens=True)
                    assert got["tokens"] == [token], (got["tokens"], want)
                    compared += 1
    print(f"{model}: ok, with {compared} equal tokens in llama.cpp", replies)


torch.set_num_threads(1)
for name in sys.argv[4:]:
    with tempfile.TemporaryDirectory() as directory:
        check(name, pathlib.Path(directory))
