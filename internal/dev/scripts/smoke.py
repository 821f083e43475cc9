"""Gives scripts a small real run, so that a change to dpt cannot break them unnoticed.

    smoke.py NAME...

It needs the programs in bin/ and the data sets in $DPT_TEST_DATA. "make smoke-NAME" also provides
the other programs that a run needs.

Many scripts rewrite the results and the pages beside them. Each run therefore works in a temporary
copy of the scripts and the documentation.
"""

import argparse
import contextlib
import difflib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from results import experiments
from sections import ROOT

SCRIPTS = Path("internal/dev/scripts")
PREEMPTION_RUNS = Path("docs/results/cluster/preemption.jsonl")
DATA = Path(os.environ.get("DPT_TEST_DATA", ROOT / "bin/test-data")).resolve()
DPT = ROOT / "bin/dpt"
LLAMA_SERVER = ROOT / "bin/peers/llama.cpp/bin/llama-server"
OLLAMA = ROOT / "bin/peers/ollama/bin/ollama"

T5 = "google-t5/t5-small"
MINILM = "sentence-transformers/all-MiniLM-L6-v2"
SMOLLM = "HuggingFaceTB/SmolLM2-135M-Instruct"
TINY_DECODERS = ROOT / "model/parity/testdata/decoders"


def run(*command, **variables):
    """Runs a command, in which python3 is this interpreter and imports the copied scripts."""
    print("+", *command, flush=True)
    paths = {"PYTHONPATH": str(SCRIPTS.resolve()), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    subprocess.run(command, check=True, env=os.environ | paths | variables)


def script(name, *args):
    run(sys.executable, SCRIPTS / name, *args)


def write_lines(name, lines):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text("".join(line + "\n" for line in lines))


def sample_files(pattern, count):
    """Copies the first lines of the matching data files to data/."""
    for path in DATA.glob(pattern):
        write_lines("data" / path.relative_to(DATA), path.read_text().splitlines()[:count])


def sample_superglue(count):
    """Copies the shortest rows of each split to data/superglue."""
    for path in DATA.glob("superglue/*/*.jsonl"):
        rows = sorted(path.read_text().strip().split("\n"), key=len)
        write_lines("data" / path.relative_to(DATA), rows[:count])


def install():
    """Installs the built programs, and runs them after "make clean"."""
    for makefile in "Makefile", "internal/dev/make", "deploy":
        Path(makefile).symlink_to(ROOT / makefile)
    prefix = Path("a prefix").resolve()
    run("make", "--old-file=build", "install", f"PREFIX={prefix}", "DESTDIR=")
    run("make", "clean")
    assert not Path("bin").exists()

    for program in "dpt", "dpt-coord", "dpt-worker":
        run(prefix / "bin" / program, "--version")
        assert program in (prefix / "share/bash-completion/completions" / program).read_text()
        assert (prefix / f"share/man/man1/{program}.1").exists()


def tables():
    """Checks that the pages show the recorded results. Figures vary with Matplotlib's version."""
    with unchanged_pages():
        script("results/classification.py", DPT, DATA, "work")
        script("results/cluster.py")
        script("results/experiments_report.py")
        if PREEMPTION_RUNS.exists():
            script("results/preemption.py")
        script("results/rte.py")
        script("results/superglue.py")


@contextlib.contextmanager
def unchanged_pages():
    """Exits with the differences if the block changes a page."""
    before = {page: page.read_text() for page in Path().rglob("*.md")}
    yield

    differences = []
    for page, text in before.items():
        differences += difflib.unified_diff(text.splitlines(keepends=True),
                                            page.read_text().splitlines(keepends=True), str(page), "regenerated")
    if differences:
        sys.exit("".join(differences) + f"These tables are out of date. Run their scripts in {SCRIPTS}/results.")


def real():
    script("parity/real.py", "--steps=3")


def layers():
    script("parity/per_layer.py", "check", DPT)


def export():
    rows = experiments.trec(DATA)["val"]
    write_lines("train.jsonl", map(json.dumps, rows[:100]))
    write_lines("rows.jsonl", (json.dumps({"source": row["source"]}) for row in rows[100:120]))
    job = [f"--model={MINILM}", "--data=train.jsonl", "--text-column=source", "--label-column=target", "--quiet"]
    run(DPT, "train", *job, "--method=head", "--out=head")
    run(DPT, "train", *job, "--method=lora", "--steps=3", "--eval-every=-1", "--out=lora")
    script("parity/check_export.py", DPT, "head", "rows.jsonl", "lora", "rows.jsonl")


def prefixes():
    script("parity/check_prefix_tuning.py", DPT, TINY_DECODERS / "llama3", TINY_DECODERS / "qwen3")


def templates():
    script("parity/check_templates.py", DPT, *sorted(TINY_DECODERS.glob("*/chat_template.jinja")))


def tokenizers():
    script("parity/check_tokenizers.py", DPT, MINILM)


def summarization():
    def shortened(row):
        article, marker, highlights = row["passage"]["text"].partition("@highlight")
        return json.dumps({"passage": {"text": article[:200] + marker + highlights}})

    rows = experiments.read_lines(DATA / "fewglue/ReCoRD/train.jsonl")
    write_lines("record/train.jsonl", map(shortened, rows[:4]))
    write_lines("record/val.jsonl", map(shortened, rows[4:6]))
    script("parity/check_summarization.py", DPT, "record", "work")


def chat():
    script("parity/check_chat.py", DPT, LLAMA_SERVER, DATA / "disfl-qa/dev.json", TINY_DECODERS / "qwen2")


def replies():
    write_lines("train.jsonl", map(json.dumps, experiments.disfl(DATA)["train"][:2]))
    run(DPT, "train", f"--model={SMOLLM}", "--data=train.jsonl", *experiments.COLUMNS.split(), "--method=lora",
        "--source-prefix=Rewrite: ", "--steps=6", "--batch-size=2", "--eval-every=-1", "--quiet", "--out=lora")
    script("parity/check_replies.py", DPT, OLLAMA, "lora", "train.jsonl", LLAMA_SERVER)


def peer():
    sample_superglue(2)
    script("bench/peer.py", DPT, "data/superglue", "--steps=1", "--rounds=1")
    script("bench/fine_tuning.py", DPT, "data/superglue", "--steps=1", "--rounds=1")
    script("bench/breadth/run.py", DPT, DATA, "work", "export", "loader")


def cluster():
    """Runs the benchmarks of scaling and of whole jobs with short delays. It needs root."""
    costs = {"pass_ms": 10, "token_ms": 0.01, "load_s": 0}
    write_lines("out/calibration.jsonl", (json.dumps({"method": method, **costs}) for method in ("dpt", "evaluation")))
    flags = [f"--superglue={DATA}/superglue", "--out=out"]
    script("bench/cluster.py", *flags, "scaling", "dpt:lan:2:auto,ddp")
    script("bench/cluster.py", *flags, "job", "cb:2")


def preemption():
    """Kills a worker of each system in a short job. It needs root."""
    PREEMPTION_RUNS.unlink(missing_ok=True)  # The benchmark would skip the recorded runs.
    script("bench/preemption/run.py", "dpt,torchft,torchrun:kill", "--runs=1", "--steps=12", f"--model={T5}")
    script("results/preemption.py")


def endurance():
    script("bench/endurance.py", DATA / "superglue", "--steps=1500", "--queries", "1000", "50")


def classification():
    sample_files("poem-sentiment/*.tsv", 60)
    script("results/classification.py", DPT, "data", "work", "poem.default", "poem.tfidf", "poem.sklearn",
           "poem.minilm")


def runners():
    """Gives the runners of the experiments jobs of a few steps, because each of their own takes minutes."""
    from results import time_to_accuracy

    with unchanged_pages():
        script("results/time_to_accuracy.py", DPT, DATA, "work")

    sample_files("trec/*.csv", 40)
    script("results/experiments.py", DPT, "data", "work", "traffic", "--results=runs.jsonl", "--limit=1")

    options = argparse.Namespace(dpt=DPT, data=Path("data"), work=Path("work"), results=Path("runs.jsonl"), limit=None)
    job = f"{time_to_accuracy.LORA} {experiments.short_flags(time_to_accuracy.MODEL, 'trec', 2)} --lr 0.003"
    print(experiments.Runner(options)("trec", job))
    print(time_to_accuracy.Runner(options)("trec", time_to_accuracy.PEFT + job))


def superglue():
    sample_superglue(8)
    run(SCRIPTS / "results/run_superglue.sh", "smoke-copa-1", f"--model={T5}", "--task=copa", "--steps=2",
        SUPERGLUE="data/superglue")
    run(SCRIPTS / "results/run_sweep.sh", "smoke", f"--models={T5}", "--tasks=copa", "--methods=dpt", "--seeds=1",
        "--epochs=2", SUPERGLUE="data/superglue")


RUNS = {function.__name__: function for function in (
    install, tables, real, layers, export, prefixes, templates, tokenizers, summarization, chat, replies, peer,
    cluster, preemption, endurance, classification, runners, superglue)}


def copy_checkout():
    """Copies what the scripts may write to the current directory, and links what they only read."""
    for directory in SCRIPTS, "docs":
        shutil.copytree(ROOT / directory, directory, ignore=shutil.ignore_patterns("venv"))
    for page in ROOT.glob("*.md"):
        shutil.copy(page, ".")

    Path("bin").mkdir()
    for name in "go.mod", "go.sum", "model", "bin/dpt", "bin/dpt-coord", "bin/dpt-worker", "bin/benchhost":
        Path(name).symlink_to(ROOT / name)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="+", choices=RUNS)
    os.environ["DPT_TEST_DATA"] = str(DATA)
    os.environ["OMP_NUM_THREADS"] = "1"  # On such small inputs, PyTorch's other threads would only spin.
    for name in parser.parse_args().names:
        with tempfile.TemporaryDirectory() as work, contextlib.chdir(work):
            copy_checkout()
            RUNS[name]()


if __name__ == "__main__":
    main()
