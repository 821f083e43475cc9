#!/usr/bin/env python3
"""Compares the greedy replies of a LoRA in dpt serve with its exports in Transformers and Ollama.

Usage: check_replies.py DPT OLLAMA RUN JSONL [LLAMA_SERVER]

RUN is the output directory of dpt train. The requests are the first 30 rows of JSONL: their
messages up to the last reply, or else the task's text column. Each loader gets only the messages
and a limit on the length, so the exports must supply everything else. Only Transformers also gets
the task's wording, such as a source prefix, because a merged model leaves that to its user's code.
"""

import contextlib
import json
import os
import pathlib
import socket
import string
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

import safetensors
import torch
import transformers

ROWS, NEW_TOKENS = 30, 64
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as s:
        return f"127.0.0.1:{s.getsockname()[1]}"


@contextlib.contextmanager
def serving(address, ready, command, **options):
    """Runs a server, and waits until it answers a request for the path ready."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **options) as server:
        try:
            while server.poll() is None:
                with contextlib.suppress(OSError):
                    DIRECT.open(f"http://{address}/{ready}").close()
                    break
                time.sleep(0.5)
            yield
        finally:
            server.terminate()


def post(address, path, **body):
    request = urllib.request.Request(
        f"http://{address}/{path}", json.dumps(body).encode(), {"Content-Type": "application/json"})
    try:
        return json.load(DIRECT.open(request))
    except urllib.error.HTTPError as error:
        sys.exit(f"{path}: {error}: {error.read().decode()}")


# Each of the following functions yields the reply and the number of prompt tokens of each request.

def chat_completions(address, model, requests, **options):
    for messages in requests:
        r = post(address, "v1/chat/completions", model=model, messages=messages, max_tokens=NEW_TOKENS, **options)
        yield r["choices"][0]["message"]["content"], r["usage"]["prompt_tokens"]


def in_dpt(dpt, run, requests):
    address = free_address()
    with serving(address, "v1/models", [dpt, "serve", run, "--listen", address, "--threads", "1", "--timeout", "10m"]):
        yield from chat_completions(address, run.name, requests)


def in_transformers(directory, requests):
    torch.set_num_threads(1)
    tokenizer = transformers.AutoTokenizer.from_pretrained(directory)
    model = transformers.AutoModelForCausalLM.from_pretrained(directory)
    for messages in requests:
        inputs = tokenizer.apply_chat_template(messages, add_generation_prompt=True, return_tensors="pt")
        length = inputs["input_ids"].shape[1]
        output = model.generate(**inputs, max_new_tokens=NEW_TOKENS, do_sample=False)
        yield tokenizer.decode(output[0, length:], skip_special_tokens=True), length


def in_ollama(ollama, work, requests):
    address = free_address()
    env = os.environ | dict(HOME=str(work), OLLAMA_MODELS=str(work / "ollama"),
                            OLLAMA_HOST=address, OLLAMA_NO_CLOUD="1")
    with serving(address, "api/tags", [ollama, "serve"], env=env):
        subprocess.run([ollama, "create", "tuned", "-f", work / "tuned.Modelfile"], env=env, check=True,
                       capture_output=True)
        for messages in requests:
            r = post(address, "api/chat", model="tuned", messages=messages, stream=False,
                     options=dict(num_predict=NEW_TOKENS, num_thread=1))
            yield r["message"]["content"], r["prompt_eval_count"]


def in_llama_cpp(server, work, requests):
    address = free_address()
    flags = f"--port {address.partition(':')[2]} -t 1 -c 2048 -np 1".split()
    with serving(address, "health", [server, "-m", work / "tuned.gguf", *flags]):
        yield from chat_completions(address, "tuned", requests, temperature=0)


def read_requests(run, path):
    """Returns the requests as a server takes them, and in the task's wording."""
    with safetensors.safe_open(run / "adapter.safetensors", "pt") as f:
        task = json.loads(f.metadata()["tasks"])[0]
    rows = [json.loads(line) for line in pathlib.Path(path).read_text().splitlines()[:ROWS]]
    if "messages" in task:
        requests = [row[task["messages"]][:-1] for row in rows]
        return requests, requests

    def messages(template):
        return [[dict(role="user", content=template.format(**row))] for row in rows]

    # A server applies the wording itself, unless that has several fields.
    worded = messages(task["source"])
    fields = {field for _, field, _, _ in string.Formatter().parse(task["source"]) if field}
    return messages("{" + fields.pop() + "}") if len(fields) == 1 else worded, worded


def main(dpt, ollama, run, path, llama_server=None):
    run = pathlib.Path(run).resolve()
    requests, worded = read_requests(run, path)
    want = list(in_dpt(dpt, run, requests))

    failed = False
    with tempfile.TemporaryDirectory() as work:
        work = pathlib.Path(work)
        subprocess.run([dpt, "export", run, "--format", "merged", "--out", work / "merged"], check=True)
        subprocess.run([dpt, "export", run, "--out", work / "tuned.gguf"], check=True)
        loaders = {"Transformers": in_transformers(work / "merged", worded),
                   "Ollama": in_ollama(ollama, work, requests)}
        if llama_server:
            loaders["llama.cpp"] = in_llama_cpp(llama_server, work, requests)

        for name, results in loaders.items():
            differing = [(got, expected) for got, expected in zip(results, want, strict=True) if got != expected]
            print(f"{name}: {len(want) - len(differing)} of {len(want)} replies and prompt lengths are equal",
                  flush=True)
            for got, expected in differing:
                print(f"  got {got}, want {expected}")
            failed = failed or bool(differing)
    return failed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
