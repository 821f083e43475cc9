"""Has the cases that read and write files, and that of the exported Python loader."""

import functools
import itertools

from bench.breadth import measure, peers
from bench.breadth.cases import Bench, peer_command, record, write_csv
from bench.breadth.peers import MINILM, SMOLLM, T5, Work


def tokenize(b: Bench) -> None:
    """dpt's time includes reading the file, and the other statistics of a preview."""
    header = ["text", "label"]
    questions = [(text, "ab"[i % 2]) for i, (text, _) in enumerate(b.rows("banking77/train.csv"))]
    reviews = list(zip(b.reviews("train"), itertools.cycle("ab")))
    for name, label, rows, size in [
        (T5, "T5", questions, "10,000 short texts"), (T5, "T5", reviews, "3 MB of long texts"),
        (MINILM, "MiniLM", reviews, "3 MB of long texts"), (SMOLLM, "SmolLM2", reviews, "3 MB of long texts"),
    ]:
        preview = [b.program, "data", "preview", "--model", name, "--text-column=text", "--label-column=label",
                   "--max-source-length=4096", "--data"]
        ours = measure.marginal([*preview, write_csv("rows.csv", header, rows)],
                                [*preview, write_csv("min.csv", header, rows[:4])])

        def peer() -> Work:
            encoder = peers.tokenizer(name, 4096)
            texts = [text for text, _ in rows]
            return lambda: encoder.encode_batch_fast(texts)

        record(f"`data preview`, {label}, {size}", [ours], {"tokenizers": measure.warm(peer)})


def export(b: Bench) -> None:
    run = b.trained("lora", "--model", T5, "--data", b.data / "superglue", "--task=cb", "--method=lora", "--steps=2",
                    "--batch-size=1")
    ours = measure.whole([b.program, "export", run, "--format=merged", "--force", "--out=merged"])
    record("`export` a merged LoRA, whole", [ours], {"PEFT": measure.whole(peer_command("merge_lora", "lora/adapter"))})


def loader(b: Bench) -> None:
    new_tokens = 32
    pairs = b.questions("dev")[:64]
    run = b.trained("prompt", "--model", T5, "--data", write_csv("pairs.csv", ["source", "target"], pairs),
                    "--text-column=source", "--target-column=target", "--method=dpt", "--steps=1",
                    f"--max-target-length={new_tokens}")
    adapter, texts = run + "/adapter", [source for source, _ in pairs]
    ours = [measure.warm(functools.partial(peers.exported_loader, adapter, texts, dtype))
            for dtype in ("float32", "bfloat16")]
    theirs = measure.warm(lambda: peers.peft_generate(adapter, texts, new_tokens))
    record("The Python loader, 64 rows", ours, {"PEFT": theirs})
