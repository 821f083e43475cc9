"""Tests the CUDA engine on a real GPU, benchmarks it against Transformers, and writes a report
within four minutes.

    make gpu-check                          # builds bin/gpu-check and runs it here
    python3 gpu_check.py [--out report.md]  # in a copy of bin/gpu-check, on a machine without Go

It runs the engine's tests, matmul and step benchmarks, compute-sanitizer, the PyTorch benchmarks
and a determinism check, in that order. Missing tools are skipped and noted in the report. The
exit status is 1 if a check fails.
"""

import argparse
import datetime
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
SHAPES = {  # the published config.json files
    "t5-v1_1-large": dict(d_model=1024, d_ff=2816, num_heads=16, num_layers=24),
    "t5-v1_1-xl": dict(d_model=2048, d_ff=5120, num_heads=32, num_layers=24),
    "t5-v1_1-small": dict(d_model=512, d_ff=1024, num_heads=6, num_layers=8),
}
PROMPT, SOURCE, TARGET = 100, 256, 4
FOR_BITS = 30  # seconds reserved for the last check
PRODUCT = re.compile(r"^BenchmarkLinear/(\w+),_(\d+)_to_(\d+)/(\d+)_rows/(\S+?)(?:-\d+)?\s+\d+\s+([\d.]+) ns/op\s+([\d.e+-]+) TFLOP/s", re.M)


def main():
    if sys.argv[1:2] == ["peer"]:
        peer(json.loads(sys.argv[2]))
        return
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--gpu", type=int, default=0)
    p.add_argument("--out", type=pathlib.Path, default=HERE / "report.md")
    p.add_argument("--shapes", default="t5-v1_1-large,t5-v1_1-xl", help="architectures whose steps are measured")
    p.add_argument("--batch", type=int, default=32)
    p.add_argument("--seconds", type=float, default=240, help="for everything together")
    args = p.parse_args()
    check = Check(args)
    check.card()
    if check.starts():
        check.tests()
        check.products()
        check.steps()
        check.sanitizer()
        check.peers()
        check.bits()
    check.say(f"\nTook {time.time() - check.began:.0f} s.")
    print(f"report: {args.out}")
    sys.exit(1 if check.failed else 0)


class Check:
    def __init__(self, args):
        self.args = args
        self.began = time.time()
        self.failed = False
        self.reserve = FOR_BITS
        self.rows = []  # used in the matmul benchmarks
        args.out.write_text("")
        # Use the real GPU, and allow cuBLASLt from this Python's site-packages.
        self.env = dict(os.environ, PATH=f"{pathlib.Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}")
        self.env.setdefault("DPT_TEST_GPU", "1")
        self.env.setdefault("CUDA_VISIBLE_DEVICES", str(args.gpu))

    def left(self):
        return self.args.seconds - self.reserve - (time.time() - self.began)

    def say(self, text):
        print(text, flush=True)
        with self.args.out.open("a") as f:
            f.write(text + "\n")

    def run(self, command, seconds, env=(), **more):
        """Returns the exit code (None on timeout) and the output."""
        seconds = min(seconds, self.left())
        if seconds < 5:
            return None, "no time left"
        try:
            r = subprocess.run([str(c) for c in command], env=self.env | dict(env), timeout=seconds, text=True, errors="replace",
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **more)
            return r.returncode, r.stdout
        except subprocess.TimeoutExpired as e:
            out = e.stdout or b""
            return None, (out.decode(errors="replace") if isinstance(out, bytes) else out) + f"\nended after {seconds:.0f} s"

    def result(self, what, code, output, lines=15):
        self.failed |= code not in (0, None)
        state = {0: "holds", None: "not finished"}.get(code, f"FAILS (exit code {code})")
        self.say(f"- {what}: {state}")
        if code != 0:
            text = output.splitlines()
            wrong = [line for line in text[:-lines] if re.search(r"--- FAIL|panic|_test.go:\d+: ", line)]
            self.say("\n" + "\n".join("      " + line[:300] for line in wrong[:lines] + text[-lines:]) + "\n")

    def test(self, what, binary, seconds, *flags, folder=HERE):
        began = time.time()
        code, out = self.run([HERE / binary, "-test.v", *flags], seconds, cwd=folder)
        self.result(f"{what}, {time.time() - began:.0f} s", code, out)

    def card(self):
        self.say(f"# The CUDA engine on a GPU, {datetime.date.today()}\n")
        if shutil.which("nvidia-smi"):
            _, out = self.run(["nvidia-smi", "--query-gpu=name,driver_version,memory.total,clocks.max.sm", "--format=csv,noheader"], 20)
            self.say(out.strip() + "\n")

    def starts(self):
        """Reports whether the engine computes at all. The first start may load libraries for a while."""
        self.say("## Correct\n")
        began = time.time()
        code, out = self.run([HERE / "dpt", "bench", "step", "--gpu", 0, "--dtype", "bf16", "--shape", "tiny", "--batch", 2, "--source-length", 20,
                              "--passes", 1, "--json"], 60)
        self.result(f"the embedded model computes, {time.time() - began:.0f} s", code, out)
        self.failed |= code != 0
        return code == 0

    def tests(self):
        self.test("the driver layer's tests", "driver.test", 30)
        self.test("the engine's tests", "cuda.test", 70)

    def products(self):
        """Reports the selected matmul plan and its speed for each weight shape."""
        self.say("\n## Matmuls\n\nT5-Large weights in bfloat16, forward and backward, with the selected plan and the native kernels.\n")
        code, out = self.run([HERE / "cuda.test", "-test.run", "^$", "-test.bench", "Linear", "-test.benchtime", "30x"], 40, cwd=HERE)
        found = PRODUCT.findall(out)
        self.rows = [[int(rows), int(depth), int(cols)] for _, depth, cols, rows, method, _, _ in found if method != "own_kernels"]
        self.say("| product | rows | method | µs | TFLOP/s |\n|---|---|---|---|---|")
        for direction, depth, cols, rows, method, ns, tflops in found:
            self.say(f"| {direction}, {depth} to {cols} | {rows} | {method.replace('_', ' ')} | {float(ns) / 1e3:.1f} | {float(tflops):.4g} |")
        self.say("")
        if code != 0:
            self.result("all products measured", code, out)

    def steps(self):
        args = self.args
        self.say(f"\n## Speed\n\nTraining steps in bfloat16: loss and the prompt's gradient, batch {args.batch}, {PROMPT} + {SOURCE} tokens, targets of "
                 f"{TARGET}. TFLOP/s are those of the standard algorithm.\n")
        self.tflop = {}  # of a step
        for shape in args.shapes.split(","):
            code, out = self.run([HERE / "dpt", "bench", "step", "--gpu", 0, "--dtype", "bf16", "--shape", shape, "--batch", args.batch,
                                  "--prompt-length", PROMPT, "--source-length", SOURCE, "--target-length", TARGET, "--time", "3s", "--json"], 80)
            if code != 0:
                self.result(f"{shape}: dpt bench step", code, out)
                continue
            ours = json.loads(out.strip().splitlines()[-1])
            self.tflop[shape] = ours["gflops_standard"] * ours["pass_seconds"] / 1e3
            self.say(f"### {shape}\n\n`{ours['engine']}`, `{ours['numerics']}`, loaded in {ours['load_seconds']:.0f} s\n")
            self.say("| | ms a step | examples/s | TFLOP/s |\n|---|---|---|---|")
            self.row("dpt", shape, ours["pass_seconds"])
            self.say(f"\ndpt makes {ours['gflops_done'] / 1e3:.3g} TFLOP/s of the products that it really computes, {100 * ours['limit_share']:.0f}% of "
                     f"the same products by themselves. GPU memory in use: {ours.get('device_bytes', 0) / 2**30:.1f} GiB. A pass that waits for each op:\n")
            self.say("| part | kind | ms | TFLOP/s |\n|---|---|---|---|")
            for part in ours["parts"]:
                self.say(f"| {part['part']} | {part['kind']} | {1e3 * part['seconds']:.2f} | {part['gflops'] / 1e3:.3g} |")
            self.say("")

    def row(self, name, shape, seconds):
        self.say(f"| {name} | {1e3 * seconds:.1f} | {self.args.batch / seconds:.0f} | {self.tflop[shape] / seconds:.3g} |")

    def sanitizer(self):
        self.say("\n## Memory accesses and races\n")
        toolkits = sorted(str(d) for d in pathlib.Path("/usr/local").glob("cuda*/bin"))
        tool = shutil.which("compute-sanitizer", path=os.pathsep.join([self.env["PATH"], *toolkits]))
        if not tool:
            self.say("- compute-sanitizer is not installed: neither is checked")
            return
        for kind in ("memcheck", "racecheck"):
            # Disable cuBLASLt so that only native kernels are checked.
            code, out = self.run([tool, "--tool", kind, "--report-api-errors", "no", "--error-exitcode", "9", HERE / "cuda.test",
                                  "-test.run", "TestAttentionWidths|TestLayouts|TestMatmul$|TestLinear|TestLargeVocabulary"], 20,
                                 env={"DPT_LIBCUBLASLT": "none"}, cwd=HERE)
            summary = re.findall(r"=+ (?:ERROR|RACECHECK) SUMMARY.*", out)
            self.result(f"compute-sanitizer, {kind}{': ' + summary[-1].strip('= ') if summary else ''}", code, out)

    def peers(self):
        """Runs the PyTorch benchmarks in one process, compiled variants last, and keeps partial
        results on timeout.
        """
        self.say("\n## PyTorch and Transformers\n")
        shapes = list(self.tflop)
        steps = [(s, a, False) for s in shapes for a in ("sdpa", "eager")] + [(s, "sdpa", True) for s in shapes]
        code, out = self.run([sys.executable, __file__, "peer", json.dumps(dict(products=self.rows, steps=steps, batch=self.args.batch))], self.left())
        lines = [json.loads(line) for line in out.splitlines() if line.startswith('{"')]
        if not lines:
            self.say(f"- not measured: {(out.strip().splitlines() or ['no output'])[-1][:200]}")
            return
        self.say("| by PyTorch, which is free to choose | rows | µs | TFLOP/s |\n|---|---|---|---|")
        for r in lines:
            if "rows" in r:
                self.say(f"| {r['depth']} to {r['cols']} | {r['rows']} | {1e6 * r['seconds']:.1f} | "
                         f"{2e-12 * r['rows'] * r['depth'] * r['cols'] / r['seconds']:.4g} |")
        self.say("\n| by Transformers | ms a step | examples/s | TFLOP/s |\n|---|---|---|---|")
        for r in lines:
            if "shape" in r:
                name = f"{r['shape']}, {r['attention']}{', compiled' if r['compiled'] else ''}"
                if "seconds" in r:
                    self.row(f"{name} ({r['versions']})", r["shape"], r["seconds"])
                else:
                    self.say(f"| {name}: not measured: {r['error']} | | | |")
        if code is None:
            self.say("\nThe time ended before the others.")

    def bits(self):
        self.reserve = 0
        self.say("\n## Equal bits\n")
        self.test("T5-Large's matmuls are batch invariant", "cuda.test", 20, "-test.run", "TestRowsOfT5")
        self.test("micro-batches have the same bits in one pass, in several, and alone; models agree with the CPU", "model.test", 20,
                  "-test.run", "TestGPUBits|TestGPUNearCPU", folder=HERE / "model")


def peer(job):
    """Writes a line of JSON for each measurement."""
    import torch

    def say(result):
        print(json.dumps(result), flush=True)

    def median(f, warmup, runs):
        for _ in range(warmup):
            f()
        times = []
        for _ in range(runs):
            torch.cuda.synchronize()
            began = time.perf_counter()
            f()
            torch.cuda.synchronize()
            times.append(time.perf_counter() - began)
        return sorted(times)[runs // 2]

    for rows, depth, cols in job["products"]:
        x, w = (torch.randn(n, depth, device="cuda", dtype=torch.bfloat16) for n in (rows, cols))

        def products():
            for _ in range(30):
                torch.mm(x, w.t())

        say(dict(rows=rows, depth=depth, cols=cols, seconds=median(products, 1, 3) / 30))
    for shape, attention, compiled in job["steps"]:
        result = dict(shape=shape, attention=attention, compiled=compiled)
        try:
            say(result | transformer(job["batch"], shape, attention, compiled, median))
        except Exception as e:  # an old Transformers, too little memory
            say(result | dict(error=" ".join(str(e).split())[:150]))
        torch.cuda.empty_cache()


def transformer(batch, shape, attention, compiled, median):
    """The same step by Transformers, with weights of bfloat16."""
    import torch
    import transformers

    torch.manual_seed(1)
    config = transformers.T5Config(vocab_size=32128, d_kv=64, feed_forward_proj="gated-gelu", tie_word_embeddings=False, dropout_rate=0.0,
                                   decoder_start_token_id=0, use_cache=False, attn_implementation=attention, **SHAPES[shape])
    with torch.device("cuda"):
        model = transformers.T5ForConditionalGeneration(config).to(torch.bfloat16).eval().requires_grad_(False)
        prompt = torch.randn(PROMPT, config.d_model, dtype=torch.bfloat16, requires_grad=True)
        ids, labels = torch.randint(2, 32000, (batch, SOURCE)), torch.randint(2, 32000, (batch, TARGET))
        mask = torch.ones(batch, PROMPT + SOURCE, dtype=torch.long)

    def loss(prompt):
        embeds = torch.cat([prompt.expand(batch, -1, -1), model.get_input_embeddings()(ids)], 1)
        return model(inputs_embeds=embeds, attention_mask=mask, labels=labels).loss

    run = torch.compile(loss) if compiled else loss

    def step():
        prompt.grad = None
        run(prompt).backward()

    return dict(seconds=median(step, 4, 10), versions=f"PyTorch {torch.__version__}, {transformers.__version__}")


if __name__ == "__main__":
    main()
