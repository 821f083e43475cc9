"""Benchmarks dpt serve against a minimal PEFT server, and updates docs/results/speed.md.

    python serve.py --dpt ../../../../bin/dpt --model DIR [--answers 2,8,32] [--clients 16] [--requests 96] [--rounds 3]

The same clients alternate between the servers, requesting length-limited greedy output with a
different prompt each time. PEFT cannot mix prompts in a batch, so its server switches adapters
per request. Both use the same float32 weights, prompts and thread count. The report also counts
identical outputs.

    python serve.py peft MODEL ADAPTERS THREADS     is the server around PEFT
"""

import argparse
import concurrent.futures
import datetime
import http.client
import http.server
import json
import os
import pathlib
import random
import socketserver
import statistics
import subprocess
import sys
import tempfile
import textwrap
import threading
import time

import sections

LENGTH, BOTTLENECK = 100, 10


def main():
    if sys.argv[1:2] == ["peft"]:
        return serve_peft(sys.argv[2], sys.argv[3], int(sys.argv[4]))
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--dpt", required=True, help="the program to measure")
    p.add_argument("--dpt-flags", default="", help="further flags for dpt serve")
    p.add_argument("--model", required=True, help="directory of a T5 with its tokenizer")
    p.add_argument("--name", default="a T5", help="what the report calls the model")
    p.add_argument("--answers", default="2,8,32", help="tokens of the answers, one measurement each")
    p.add_argument("--prompts", type=int, default=64)
    p.add_argument("--clients", type=int, default=16)
    p.add_argument("--requests", type=int, default=96, help="of each measurement, after a request of each client")
    p.add_argument("--rounds", type=int, default=3)
    p.add_argument("--threads", type=int, default=2)
    p.add_argument("--words", type=int, default=40, help="of a text, each of one token")
    args = p.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        make_adapters(args, pathlib.Path(directory))
        results = {int(n): {"dpt serve": [], "PEFT": []} for n in args.answers.split(",")}
        equal = []
        for _ in range(args.rounds):
            for tokens, servers in results.items():
                texts = {}
                for name, command in commands(args, directory).items():
                    result, texts[name] = measure(args, command, tokens)
                    servers[name].append(result)
                    print(f"{tokens} tokens, {name}: {result[0]:.2f} requests/s, {result[1]:.2f} CPU seconds each",
                          flush=True)
                equal += [ours == theirs for ours, theirs in zip(*texts.values())]
    sections.write("serving", report(args, results, equal))


def commands(args, directory):
    return {
        "dpt serve": [args.dpt, "serve", "--model", args.model, "--adapter-dir", directory,
                      "--threads", str(args.threads), "--listen", "127.0.0.1:8181", "--timeout", "1h",
                      *args.dpt_flags.split()],
        "PEFT": [sys.executable, __file__, "peft", args.model, directory, str(args.threads)],
    }


def make_adapters(args, directory):
    import safetensors.torch
    import torch

    config = json.loads((pathlib.Path(args.model) / "config.json").read_text())
    torch.manual_seed(1)
    for i in range(args.prompts):
        adapter = directory / f"p{i}"
        adapter.mkdir()
        product = torch.randn(LENGTH, BOTTLENECK) @ torch.randn(BOTTLENECK, config["d_model"])
        safetensors.torch.save_file({"prompt_embeddings": product}, adapter / "adapter_model.safetensors")
        (adapter / "adapter_config.json").write_text(json.dumps(dict(
            peft_type="PROMPT_TUNING", task_type="SEQ_2_SEQ_LM", num_virtual_tokens=LENGTH, token_dim=config["d_model"],
            num_transformer_submodules=1, num_layers=config["num_layers"], num_attention_heads=config["num_heads"],
            prompt_tuning_init="RANDOM", inference_mode=True, base_model_name_or_path=args.model)))


def serve_peft(model, adapters, threads):
    import peft
    import torch
    import transformers

    torch.set_num_threads(threads)
    base = transformers.T5ForConditionalGeneration.from_pretrained(model).eval()
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)
    names = sorted(os.listdir(adapters))
    prompted = peft.PeftModel.from_pretrained(base, f"{adapters}/{names[0]}", adapter_name=names[0])
    for name in names[1:]:
        prompted.load_adapter(f"{adapters}/{name}", adapter_name=name)
    prompted.eval()
    lock = threading.Lock()

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            source = tokenizer(request["inputs"], return_tensors="pt")
            with lock, torch.inference_mode():
                prompted.set_adapter(request["adapter"])
                ids = prompted.generate(**source, max_new_tokens=request["max_new_tokens"])
            self.answer({"outputs": tokenizer.batch_decode(ids, skip_special_tokens=True)})

        def do_GET(self):
            self.answer({})

        def answer(self, body):
            data = json.dumps(body).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

        def log_message(self, *_):
            pass

    class Server(socketserver.ThreadingMixIn, http.server.HTTPServer):
        daemon_threads = True
        request_queue_size = 128

    Server(("127.0.0.1", 8181), Handler).serve_forever()


def measure(args, command, tokens):
    """Returns a server's requests per second, CPU time per request and sample outputs."""
    server = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    try:
        await_server(server)
        clients = [Client(args, tokens, i) for i in range(args.clients)]
        with concurrent.futures.ThreadPoolExecutor(args.clients) as pool:
            list(pool.map(Client.ask, clients))
            began, used = time.monotonic(), processor_time(server)
            left = iter(range(args.requests))  # shared work queue
            list(pool.map(lambda c: [c.ask() for _ in left], clients))
            took, used = time.monotonic() - began, processor_time(server) - used
        some = Client(args, tokens, -1)
        return (args.requests / took, used / args.requests), [some.ask() for _ in range(4)]
    finally:
        server.terminate()
        server.wait()


def await_server(server):
    while True:
        if server.poll() is not None:
            raise SystemExit(f"a server ended with code {server.returncode}")
        try:
            connection = http.client.HTTPConnection("127.0.0.1", 8181, timeout=5)
            connection.request("GET", "/v1/models")
            connection.getresponse().read()
            return
        except OSError:
            time.sleep(0.2)


WORDS = "the and for that with was this have from are you not but all one can more time about some people".split()


class Client:
    def __init__(self, args, tokens, seed):
        self.args, self.tokens, self.random = args, tokens, random.Random(seed)
        self.connection = http.client.HTTPConnection("127.0.0.1", 8181, timeout=600)

    def ask(self):
        text = " ".join(self.random.choices(WORDS, k=self.args.words))
        body = dict(adapter=f"p{self.random.randrange(self.args.prompts)}", inputs=[text], max_new_tokens=self.tokens)
        self.connection.request("POST", "/v1/generate", json.dumps(body), {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        answer = response.read()
        if response.status != 200:
            raise SystemExit(f"found status {response.status}: {answer.decode()}")
        return json.loads(answer)["outputs"]


def processor_time(process):
    """Returns the CPU time of a process in seconds."""
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def report(args, results, equal):
    lines = [
        "## Serving many prompts",
        "",
        textwrap.fill(
            f"{datetime.date.today()}, {sections.cpu()}, {args.threads} threads. {args.clients} clients request "
            f"greedy outputs from {args.name} in float32, with {args.words + 1}-token inputs and "
            f"{args.prompts} different {LENGTH}-token prompts. Rounds: {args.rounds}, of {args.requests} requests "
            "each (`internal/dev/scripts/bench/serve.py`). "
            "PEFT cannot mix prompts in a batch, so its server switches adapters for each request.", 100),
        "",
        "| output tokens | server | median requests/s | all rounds | CPU time per request |",
        "|---|---|---|---|---|",
    ]
    times = []
    for tokens, servers in results.items():
        speeds = []
        for name, rounds in servers.items():
            speeds.append(statistics.median(v for v, _ in rounds))
            used = statistics.median(v for _, v in rounds)
            each = ", ".join(f"{v:.2f}" for v, _ in rounds)
            lines.append(f"| {tokens} | {name} | {speeds[-1]:.2f} | {each} | {used:.2f} s |")
        times.append(f"{speeds[0] / speeds[1]:.1f}")
    lines += ["", f"`dpt serve` has {' / '.join(times)} times the throughput. "
              f"{sum(equal)} of {len(equal)} compared outputs are equal."]
    return "\n".join(lines)


if __name__ == "__main__":
    main()
