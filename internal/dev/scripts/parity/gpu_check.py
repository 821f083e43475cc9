"""Tests the CUDA engine on a real GPU, benchmarks it against Transformers, and writes a report.

    make gpu-check                          # builds bin/gpu-check and runs it here
    python3 gpu_check.py [--out report.md]  # in a copy of bin/gpu-check, on a machine without Go

Correctness checks run first. The exit status is 1 if any check or dpt benchmark fails or times out.
compute-sanitizer and PyTorch are optional, and the report notes their absence. GPUs without
bfloat16, such as the T4, are checked in float32.
"""

import argparse
import contextlib
import datetime
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).resolve().parent
SHAPES = {  # the published config.json files
    "t5-v1_1-large": dict(d_model=1024, d_ff=2816, num_heads=16, num_layers=24),
    "t5-v1_1-xl": dict(d_model=2048, d_ff=5120, num_heads=32, num_layers=24),
    "t5-v1_1-small": dict(d_model=512, d_ff=1024, num_heads=6, num_layers=8),
}
PROMPT, SOURCE, TARGET = 100, 256, 4
MATMUL = re.compile(
    r"^BenchmarkLinear/(\w+),_(\d+)_to_(\d+)/(\d+)_rows/(\S+?)(?:-\d+)?\s+\d+\s+([\d.]+) ns/op\s+([\d.e+-]+) TFLOP/s",
    re.M)


def main():
    if sys.argv[1:2] == ["peer"]:
        peer(json.loads(sys.argv[2]))
        return
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--gpu", type=int, default=0, help="check the visible GPU with this index")
    p.add_argument("--out", type=pathlib.Path, default=HERE / "report.md", help="write the report to this file")
    p.add_argument("--shapes", help="benchmark these comma-separated architectures (default: depends on the GPU)")
    p.add_argument("--model", default="google-t5/t5-large", help="time the default job with this model")
    p.add_argument("--batch", type=int, default=32, help="benchmark this batch size")
    p.add_argument("--timeout", type=float, default=600, help="fail a check after this many seconds")
    p.add_argument("--peer-seconds", type=float, default=120, help="stop the PyTorch benchmarks after this time")
    args = p.parse_args()
    began = time.monotonic()
    check = Check(args)
    check.describe_gpu()
    for stage in (check.smoke_test, check.tests, check.workers, check.sanitizer, check.matmuls, check.steps,
                  check.default_job, check.peers):
        if not check.failed:
            stage()
    check.report(f"\n{'FAILED' if check.failed else 'Passed'} after {time.monotonic() - began:.0f} s.")
    print(f"report: {args.out}")
    sys.exit(1 if check.failed else 0)


class Check:
    def __init__(self, args):
        self.args = args
        self.failed = False
        self.dtype = "f32"  # The smoke test selects bf16 if the GPU supports it.
        self.matmul_shapes = []
        self.step_tflop = {}
        args.out.write_text("")
        # Use the real GPU, and allow cuBLASLt from this Python's site-packages.
        self.env = dict(os.environ, PATH=os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()]))
        self.env.setdefault("DPT_TEST_GPU", "1")
        visible = self.env.get("CUDA_VISIBLE_DEVICES")
        self.env["CUDA_VISIBLE_DEVICES"] = (
            str(args.gpu) if visible is None else "".join(visible.split(",")[args.gpu:args.gpu + 1]))

    def report(self, text):
        print(text, flush=True)
        with self.args.out.open("a") as f:
            f.write(text + "\n")

    def row(self, *cells):
        self.report("| " + " | ".join(map(str, cells)) + " |")

    def table(self, *headers):
        self.report("")
        self.row(*headers)
        self.row(*["---"] * len(headers))

    def run(self, command, seconds, env=(), cwd=HERE):
        """Returns the exit code, or None on timeout, and the output."""
        with tempfile.TemporaryFile("w+", errors="replace") as out:
            process = subprocess.Popen([str(c) for c in command], env=self.env | dict(env), cwd=cwd,
                                       stdout=out, stderr=out, start_new_session=True)
            try:
                code = process.wait(seconds)
            except subprocess.TimeoutExpired:
                code = None
            finally:
                if process.returncode is None:  # Child processes must not keep the GPU busy.
                    os.killpg(process.pid, signal.SIGKILL)
            out.seek(0)
            return code, out.read()

    def require(self, what, command, **options):
        """Runs a command that must succeed. Returns its output, or an empty string on failure."""
        began = time.monotonic()
        code, out = self.run(command, self.args.timeout, **options)
        state = {0: "passed", None: "FAILED (timed out)"}.get(code, f"FAILED (exit code {code})")
        self.report(f"- {what}: {state}, {time.monotonic() - began:.0f} s")
        lines = out.splitlines()
        if code == 0:
            details = [line for line in lines if "WARN" in line][:3]
        else:
            self.failed = True
            failures = [line for line in lines[:-15] if re.search(r"--- FAIL|panic|_test.go:\d+: ", line)]
            details = failures[:15] + lines[-15:]
        if details:
            self.report("\n" + "\n".join("      " + line[:400] for line in details) + "\n")
        return out if code == 0 else ""

    def bench_step(self, what, *flags):
        out = self.require(what, [HERE / "dpt", "bench", "step", "--gpu", 0, "--dtype", self.dtype, "--json", *flags])
        return json.loads(out.strip().splitlines()[-1]) if out else None

    def describe_gpu(self):
        self.report(f"# CUDA engine check, {datetime.date.today()}\n")
        if shutil.which("nvidia-smi"):
            query = "--query-gpu=name,driver_version,memory.total,clocks.max.sm"
            self.report(self.run(["nvidia-smi", query, "--format=csv,noheader"], 20)[1].strip() + "\n")

    def smoke_test(self):
        self.report("## Correctness\n")
        result = self.bench_step("Self-test and one training step",
                                 "--shape", "tiny", "--batch", 2, "--source-length", 20, "--passes", 1)
        if result and "/sm_75/" in result["numerics"]:
            self.env["DPT_TEST_DTYPES"] = "f32"
            self.report("- This GPU does not support bfloat16, so only float32 is checked.")
        else:
            self.dtype = "bf16"

    def tests(self):
        self.require("Agreement with the CPU, LoRA, heads and determinism",
                     [HERE / "model.test", "-test.v", "-test.run", "TestGPU(NearCPU|LoRA|Determinism)"],
                     cwd=HERE / "model")
        self.require("Equal results after running out of memory",
                     [HERE / "model.test", "-test.v", "-test.run", "TestGPUOccupiedMemory"], cwd=HERE / "model")
        self.require("Driver tests", [HERE / "driver.test", "-test.v"])
        self.require("Engine tests, including batch invariance", [HERE / "cuda.test", "-test.v"])

    def workers(self):
        """Compares the digests of per-layer DPT on one worker, and on two that share the GPU."""
        digests = [self.train_on(count) for count in (1, 2)]
        if not self.failed:
            self.failed = digests[0] != digests[1]
            self.report(f"- Equal digests on one and two workers: {'FAILED' if self.failed else 'passed'}")

    def train_on(self, count):
        """Returns the state digest of a short job on the embedded model, or None if it fails."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            address = f"127.0.0.1:{listener.getsockname()[1]}"
        with tempfile.TemporaryDirectory() as temporary, contextlib.ExitStack() as cleanup:
            work = pathlib.Path(temporary)
            for name in "dpt-coord", "dpt-worker":
                (work / name).symlink_to(HERE / "dpt")
            for _ in range(count):
                command = [work / "dpt-worker", f"--coord={address}", "--gpu=0", "--quiet"]
                worker = cleanup.enter_context(subprocess.Popen(command, env=self.env))
                cleanup.callback(worker.kill)

            self.require(f"A job with --nodes {count}", [
                work / "dpt-coord", "--listen", address, "--nodes", count, "--min-nodes", count, "--steps", 4,
                "--prompt-layers", "all", "--batch-size", 4, "--micro-batch", 1, "--eval-every", -1,
                "--wait-timeout", "2m", "--out", work / "run"])
            return None if self.failed else json.loads((work / "run/job.json").read_text())["state_digest"]

    def sanitizer(self):
        toolkits = sorted(str(d) for d in pathlib.Path("/usr/local").glob("cuda*/bin"))
        tool = shutil.which("compute-sanitizer", path=os.pathsep.join([self.env["PATH"], *toolkits]))
        if not tool:
            self.report("- compute-sanitizer is not installed, so memory accesses and races are not checked.")
            return
        tests = "TestAttentionWidths|TestLayouts|TestMatmul$|TestLinear|TestLargeVocabulary"
        for kind in ("memcheck", "racecheck"):
            # Disable cuBLASLt so that only native kernels are checked.
            self.require(f"compute-sanitizer {kind}",
                         [tool, "--tool", kind, "--report-api-errors", "no", "--error-exitcode", "9",
                          HERE / "cuda.test", "-test.run", tests], env={"DPT_LIBCUBLASLT": "none"})

    def matmuls(self):
        """Reports the selected matmul plan and its speed for each weight shape."""
        self.report("\n## Matmuls\n")
        out = self.require(f"T5-Large shapes in {self.dtype}",
                           [HERE / "cuda.test", "-test.run", "^$", "-test.bench", "Linear", "-test.benchtime", "30x"])
        self.table("Matmul", "Rows", "Plan", "µs", "TFLOP/s")
        for direction, depth, cols, rows, plan, ns, tflops in MATMUL.findall(out):
            self.row(f"{direction}, {depth} to {cols}", rows, plan.replace("_", " "),
                     f"{float(ns) / 1e3:.1f}", f"{float(tflops):.4g}")
            if plan == "native_kernels":
                self.matmul_shapes.append([int(rows), int(depth), int(cols)])

    def steps(self):
        self.report(f"\n## Training steps\n\nSteps use {self.dtype}, batch size {self.args.batch}, {PROMPT} prompt, "
                    f"{SOURCE} source and {TARGET} target tokens. Step TFLOP/s are based on the nominal FLOP count.")
        default = "t5-v1_1-large,t5-v1_1-xl" if self.dtype == "bf16" else "t5-v1_1-small"
        for shape in (self.args.shapes or default).split(","):
            self.report(f"\n### {shape}\n")
            r = self.bench_step("dpt bench step", "--shape", shape, "--batch", self.args.batch, "--time", "3s",
                                "--prompt-length", PROMPT, "--source-length", SOURCE, "--target-length", TARGET)
            if not r:
                continue
            self.step_tflop[shape] = r["gflops_standard"] * r["pass_seconds"] / 1e3
            self.report(f"- `{r['engine']}`, `{r['numerics']}`, loaded in {r['load_seconds']:.0f} s")
            self.table("", "ms/step", "Examples/s", "TFLOP/s")
            self.step_row("dpt", shape, r["pass_seconds"])
            self.report(f"\nExecuted matmuls reach {r['gflops_done'] / 1e3:.3g} TFLOP/s, {r['limit_share']:.0%} of "
                        f"their rate in isolation. {r.get('device_bytes', 0) / 2**30:.1f} GiB of GPU memory is in use. "
                        "This profile synchronizes after each op:")
            self.table("Part", "Kind", "ms", "TFLOP/s")
            for part in r["parts"]:
                self.row(part["part"], part["kind"], f"{1e3 * part['seconds']:.2f}", f"{part['gflops'] / 1e3:.3g}")

    def default_job(self):
        """Times whole steps of per-layer DPT, including the host's work between two passes."""
        self.report(f"\n## The default job for short texts\n\n{self.args.model} trains with per-layer DPT.\n")
        with tempfile.TemporaryDirectory() as temporary:
            data = pathlib.Path(temporary) / "sums.csv"
            out = pathlib.Path(temporary) / "run"
            data.write_text("text,reply\n" + "".join(f"What is the sum of {i} and 7?,{i + 7}\n" for i in range(1000)))
            code, text = self.run([
                HERE / "dpt", "train", "--gpu", 0, "--model", self.args.model, "--data", data, "--text-column", "text",
                "--target-column", "reply", "--steps", 30, "--eval-every", -1, "--quiet", "--out", out,
            ], self.args.timeout)
            if code != 0:  # The machine may be unable to download the model.
                self.report(f"Not measured: {(text.strip().splitlines() or ['no output'])[-1][:200]}")
                return
            seconds = [json.loads(line)["seconds"] for line in (out / "metrics.jsonl").read_text().splitlines()]
        self.report(f"- A step takes {1e3 * statistics.mean(seconds[10:]):.0f} ms, the mean of steps 11 to 30.")

    def step_row(self, name, shape, seconds):
        self.row(name, f"{1e3 * seconds:.1f}", f"{self.args.batch / seconds:.0f}",
                 f"{self.step_tflop[shape] / seconds:.3g}")

    def peers(self):
        """Runs the PyTorch benchmarks, compiled variants last, and keeps partial results on timeout."""
        self.report("\n## PyTorch and Transformers")
        steps = [(s, a, False) for s in self.step_tflop for a in ("sdpa", "eager")]
        steps += [(s, "sdpa", True) for s in self.step_tflop]
        job = dict(matmuls=self.matmul_shapes, steps=steps, batch=self.args.batch, dtype=self.dtype)
        code, out = self.run([sys.executable, HERE / "gpu_check.py", "peer", json.dumps(job)], self.args.peer_seconds)
        results = [json.loads(line) for line in out.splitlines() if line.startswith('{"')]
        if not results:
            self.report(f"\nNot measured: {(out.strip().splitlines() or ['no output'])[-1][:200]}")
            return
        self.table("PyTorch matmul (not batch invariant)", "Rows", "µs", "TFLOP/s")
        for r in results:
            if "rows" in r:
                self.row(f"{r['depth']} to {r['cols']}", r["rows"], f"{1e6 * r['seconds']:.1f}",
                         f"{2e-12 * r['rows'] * r['depth'] * r['cols'] / r['seconds']:.4g}")
        self.table("Transformers", "ms/step", "Examples/s", "TFLOP/s")
        for r in results:
            if "shape" in r:
                name = f"{r['shape']}, {r['attention']}{', compiled' if r['compiled'] else ''}"
                if "seconds" in r:
                    self.step_row(f"{name} ({r['versions']})", r["shape"], r["seconds"])
                else:
                    self.row(f"{name}: not measured: {r['error']}", "", "", "")
        if code is None:
            self.report("\nThe remaining benchmarks exceeded --peer-seconds.")


def peer(job):
    """Runs the PyTorch benchmarks and prints one JSON line per measurement."""
    import torch

    dtype = {"f32": torch.float32, "bf16": torch.bfloat16}[job["dtype"]]

    def emit(result):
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

    for rows, depth, cols in job["matmuls"]:
        x, w = (torch.randn(n, depth, device="cuda", dtype=dtype) for n in (rows, cols))

        def matmuls():
            for _ in range(30):
                torch.mm(x, w.t())

        emit(dict(rows=rows, depth=depth, cols=cols, seconds=median(matmuls, 1, 3) / 30))
    for shape, attention, compiled in job["steps"]:
        result = dict(shape=shape, attention=attention, compiled=compiled)
        try:
            emit(result | transformer(job["batch"], shape, attention, compiled, dtype, median))
        except Exception as e:  # Transformers may be too old, or the GPU too small.
            emit(result | dict(error=" ".join(str(e).split())[:150]))
        torch.cuda.empty_cache()


def transformer(batch, shape, attention, compiled, dtype, median):
    """Times the same training step in Transformers."""
    import torch
    import transformers

    torch.manual_seed(1)
    config = transformers.T5Config(
        vocab_size=32128, d_kv=64, feed_forward_proj="gated-gelu", tie_word_embeddings=False, dropout_rate=0.0,
        decoder_start_token_id=0, use_cache=False, attn_implementation=attention, **SHAPES[shape])
    with torch.device("cuda"):
        model = transformers.T5ForConditionalGeneration(config).to(dtype).eval().requires_grad_(False)
        prompt = torch.randn(PROMPT, config.d_model, dtype=dtype, requires_grad=True)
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
