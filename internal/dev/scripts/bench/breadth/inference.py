"""Has the cases of dpt predict, eval and serve."""

import json
import pathlib
from collections.abc import Callable, Sequence

from bench.breadth import measure, peers
from bench.breadth.cases import Bench, peer_command, record, write_csv, write_sources
from bench.breadth.measure import Trial
from bench.breadth.peers import MINILM, SMOLLM, T5, T5_BASE, Work

PROMPT_LENGTH = 20
TRANSLATE = "translate English to German: "
PAIR = "source", "target"


def generate(b: Bench) -> None:
    """CTranslate2 has no soft prompts, so all systems run the base model."""
    questions = [TRANSLATE + original for _, original in b.questions("dev")]
    reviews = ["summarize: " + review for review in b.reviews("test")]
    measure.once(peer_command("convert_to_ct2", T5))
    for case, texts, beams, least, most in [
        ("256 short outputs", questions[:256], 1, 0, 48),
        ("16 long outputs", reviews[:16], 1, 100, 100),
        ("4 beams, 64 short outputs", questions[:64], 4, 0, 48),
        ("4 beams, 8 long outputs", reviews[:8], 4, 100, 100),
    ]:
        flags = ["predict", "--model", T5, "--max-source-length=512", f"--num-beams={beams}", "--data"]
        ours = b.marginal(
            [*flags, write_sources("in.jsonl", texts), f"--max-target-length={most}", f"--min-length={least}"],
            [*flags, write_sources("min.jsonl", ["Hi."]), "--max-target-length=1"])

        def ct2() -> Work:
            model, pieces = peers.ct2("Translator", T5)
            return lambda: model.translate_batch(pieces(texts), beam_size=beams, max_batch_size=64 // beams,
                                                 min_decoding_length=least, max_decoding_length=most)

        def hf() -> Work:
            return peers.hf_generate(T5, texts, 64 // beams, num_beams=beams, min_length=least, max_new_tokens=most)

        record(f"`predict`, {case}", ours, {"CTranslate2": measure.warm(ct2), "Transformers": measure.warm(hf)})


def one_text(b: Bench) -> None:
    text = TRANSLATE + b.questions("dev")[0][1]
    for name, label in (T5, "T5-Small"), (T5_BASE, "T5-Base"):
        measure.once(peer_command("convert_to_ct2", name))
        ours = b.whole("predict", "--model", name, "--data", write_sources("in.jsonl", [text]))
        theirs = measure.whole(peer_command("translate_once", name, text))
        record(f"`predict`, one text, {label}, whole", ours, {"CTranslate2": theirs})


def single_requests(texts: Sequence[str]) -> list[object]:
    return [{"inputs": [text]} for text in texts]


def translator(b: Bench) -> tuple[str, list[tuple[str, str]]]:
    """Returns a run and its pairs. Its prompt has one vector, which hardly changes the outputs."""
    pairs = [(TRANSLATE + original, original) for _, original in b.questions("dev")[:65]]
    run = b.trained("translate", "--model", T5, "--data", write_csv("pairs.csv", PAIR, pairs), "--method=pt",
                    "--text-column=source", "--target-column=target", "--prompt-length=1", "--init-text=translate",
                    "--steps=1", "--batch-size=1", "--max-target-length=48")
    measure.once(peer_command("convert_to_ct2", T5))
    return run, pairs


def with_adapter(b: Bench) -> None:
    run, pairs = translator(b)
    sources, targets = zip(*pairs[1:])

    def evaluate() -> Work:
        model, pieces = peers.ct2("Translator", T5)
        return lambda: (model.translate_batch(pieces(sources), beam_size=1, max_decoding_length=48),
                        model.score_batch(pieces(sources), [t[:-1] for t in pieces(targets)], max_batch_size=32))

    ours = b.marginal(["eval", run, "--data", "pairs.csv"],
                      ["eval", run, "--data", write_csv("pair.csv", PAIR, [(pairs[0][0], "Hi.")])])
    record("`eval` by generation, 64 rows", ours, {"CTranslate2": measure.warm(evaluate)})

    texts = sources[:12]

    def one_by_one() -> Work:
        model, pieces = peers.ct2("Translator", T5)
        return lambda: [model.translate_batch(pieces([text]), beam_size=1, max_decoding_length=48) for text in texts]

    record("`serve`, one translation", b.served(run, "/v1/generate", single_requests(texts)),
           {"CTranslate2": measure.per(len(texts), measure.warm(one_by_one))})


def llama_cpp(b: Bench, programs: pathlib.Path, dtype: str, texts: list[str], new: int) -> Trial:
    """Serves SmolLM2 with one step of LoRA, because dpt exports only a trained model as GGUF."""
    if not pathlib.Path("f32.gguf").exists():
        run = b.trained("chat", "--model", SMOLLM, "--method=lora", "--steps=1", "--batch-size=1", "--data",
                        write_csv("pairs.csv", ["q", "a"], b.questions("train")[:8]), "--text-column=q",
                        "--target-column=a")
        measure.once([b.program, "export", run, "--force", "--out=f32.gguf"])
    measure.once([programs / "llama-quantize", "f32.gguf", f"{dtype}.gguf", dtype])
    body = {"prompt": texts, "n_predict": new, "ignore_eos": True, "temperature": 0, "cache_prompt": False}
    server = [programs / "llama-server", "--model", f"{dtype}.gguf", "--threads", 1, "--parallel", len(texts),
              "--ctx-size", 256 * len(texts), "--host", "127.0.0.1", "--port"]
    return measure.served(lambda port: [*server, port], "/completion", [body])


def decode(b: Bench) -> None:
    prompts = ["Write a story about this question: " + original for _, original in b.questions("dev")]
    measure.once(peer_command("convert_to_ct2", SMOLLM))
    for count, new in (1, 128), (16, 64):
        texts = prompts[:count]
        flags = ["predict", "--model", SMOLLM, "--data"]
        ours = b.marginal([*flags, write_sources("in.jsonl", texts), f"--max-target-length={new}", "--min-length=1000"],
                          [*flags, write_sources("min.jsonl", ["Hi."]), "--max-target-length=1"])

        def ct2() -> Work:
            model, pieces = peers.ct2("Generator", SMOLLM)
            return lambda: model.generate_batch(pieces(texts), min_length=new, max_length=new,
                                                include_prompt_in_result=False)

        def hf() -> Work:
            return peers.hf_generate(SMOLLM, texts, count, min_new_tokens=new, max_new_tokens=new)

        theirs = {"CTranslate2": measure.warm(ct2), "Transformers": measure.warm(hf)}
        if b.llama_cpp:
            for dtype in "bf16", "f16":
                theirs[f"llama.cpp, {dtype}"] = llama_cpp(b, b.llama_cpp, dtype, texts, new)
        record(f"`predict`, SmolLM2, {count} × {new} tokens", ours, theirs)


def rank(b: Bench) -> None:
    """The prompts are untrained, which is dpt's worst case, because it can then rule out few candidates."""
    job = ["--model", T5, "--method=dpt", f"--prompt-length={PROMPT_LENGTH}", "--steps=1", "--batch-size=1"]
    header = ["text", "category"]
    rows = b.rows("banking77/test.csv")[::77][:32]
    labels = [label.replace("_", " ") for label in json.loads((b.data / "banking77/categories.json").read_text())]
    run = b.trained("bank-lm", *job, "--data", b.data / "banking77/train.csv", "--text-column=text",
                    "--label-column=category", "--head=lm")
    ours = b.marginal(["eval", run, "--data", write_csv("rows.csv", header, rows)],
                      ["eval", run, "--data", write_csv("row.csv", header, rows[:1])])
    theirs = measure.warm(lambda: peers.hf_rank([(text, labels) for text, _ in rows[1:]], PROMPT_LENGTH))
    record("`eval`, ranking 77 labels, 31 rows", ours, {"Transformers": theirs})

    lines = (b.data / "superglue/ReCoRD/val.jsonl").read_text().splitlines(keepends=True)[:33]
    for name, part in ("record-many", lines), ("record-one", lines[:1]):
        pathlib.Path(name, "ReCoRD").mkdir(parents=True, exist_ok=True)
        pathlib.Path(name, "ReCoRD/val.jsonl").write_text("".join(part))
    queries = []
    for row in map(json.loads, lines[1:]):
        text = row["passage"]["text"]
        entities = sorted({text[entity["start"]:entity["end"] + 1] for entity in row["passage"]["entities"]})
        context = f"entities: {', '.join(entities)} passage: " + text.replace("\n@highlight\n", ". ")
        queries += [(f"record query: {query['query']} {context}", entities) for query in row["qas"]]
    run = b.trained("record", *job, "--data", b.data / "superglue", "--task=record")
    ours = b.marginal(["eval", run, "--data=record-many"], ["eval", run, "--data=record-one"])
    theirs = measure.warm(lambda: peers.hf_rank(queries, PROMPT_LENGTH))
    record(f"`eval`, ReCoRD, {len(queries)} queries", ours, {"Transformers": theirs})


def classify(b: Bench) -> None:
    measure.once(peer_command("convert_to_onnx"))
    encoders: dict[str, Callable[[], peers.Encoder]] = {
        "ONNX Runtime": peers.onnx_encoder, "Transformers": peers.hf_encoder}
    if b.compiles:
        encoders["torch.compile"] = lambda: peers.hf_encoder(compiled=True)

    def embed(texts: list[str], batch: int) -> dict[str, Trial]:
        def trial(load: Callable[[], peers.Encoder]) -> Trial:
            return measure.warm(lambda: peers.embed(load(), texts, batch))

        return {name: trial(load) for name, load in encoders.items()}

    few = write_csv("few.csv", ["text", "category"], b.rows("banking77/train.csv")[::10])
    run = b.trained("bank-head", "--model", MINILM, "--text-column=text", "--label-column=category", "--data", few,
                    "--max-source-length=256")
    short = [text for text, _ in b.rows("banking77/test.csv")]
    for case, texts, batch in ("3,080 short texts", short, 64), ("96 long texts", b.reviews("test")[:96], 4):
        ours = b.marginal(["predict", run, write_csv("texts.csv", ["text"], zip(texts))], ["predict", run, "Hi."])
        record(f"`predict`, MiniLM, {case}", ours, embed(texts, batch))

    texts = short[:200]
    theirs = {name: measure.per(len(texts), trial) for name, trial in embed(texts, 1).items()}
    record("`serve`, MiniLM, one text", b.served(run, "/v1/classify", single_requests(texts)), theirs)
