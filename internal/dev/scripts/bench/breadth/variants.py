"""Has the cases that should cost as much as a case of inference.py: sampling, and reading a pipe."""

import shlex

from bench.breadth import inference, measure, peers
from bench.breadth.cases import DTYPES, Bench, peer_command, record, write_sources
from bench.breadth.measure import Trial
from bench.breadth.peers import T5, Work

TEMPERATURE = 0.7


def sampling(b: Bench) -> None:
    """Few translations end within the limit, so every system generates about as many tokens."""
    count, limit = 48, 12
    run, _ = inference.translator(b)
    texts = [inference.TRANSLATE + disfluent for disfluent, _ in b.questions("dev")[-count:]]

    def served(bench: Bench, **options: float) -> list[Trial]:
        return bench.served(run, "/v1/completions", [{"model": run, "prompt": texts, "max_tokens": limit} | options])

    for case, top_p in ("a temperature", 1.0), ("a temperature and `top_p`", 0.9):
        def ct2() -> Work:
            model, pieces = peers.ct2("Translator", T5)
            return lambda: model.translate_batch(pieces(texts), beam_size=1, max_decoding_length=limit, sampling_topk=0,
                                                 sampling_topp=top_p, sampling_temperature=TEMPERATURE)

        def hf() -> Work:
            return peers.hf_generate(T5, texts, count, max_new_tokens=limit, do_sample=True, top_k=0, top_p=top_p,
                                     temperature=TEMPERATURE)

        ours, *baseline = (served(bench, temperature=TEMPERATURE, top_p=top_p, seed=1) for bench in b.versions())
        controls = {"greedy": served(b, temperature=0)[0]} | {"baseline": trials[0] for trials in baseline}
        record(f"`serve`, {count} prompts with {case}", ours,
               {"CTranslate2": measure.warm(ct2), "Transformers": measure.warm(hf)}, controls)


def pipe(b: Bench) -> None:
    """The texts exceed the capacity of a pipe."""
    count, tokens, source = 64, 24, 128
    texts = ["summarize: " + review for review in b.reviews("test")[-count:]]
    measure.once(peer_command("convert_to_ct2", T5))
    flags = ["predict", "--model", T5, f"--max-source-length={source}"]
    large = [*flags, f"--max-target-length={tokens}", f"--min-length={tokens}"]
    minimal = [*flags, "--max-target-length=1", "--data", write_sources("min.jsonl", ["Hi."])]
    file = write_sources("in.jsonl", texts)

    def piped(bench: Bench, dtype: str = "f32") -> Trial:
        command = shlex.join(map(str, bench.dpt(*large, dtype=dtype)))
        return measure.marginal(["sh", "-c", f"cat {file} | {command}"], bench.dpt(*minimal, dtype=dtype))

    def ct2() -> Work:
        model, pieces = peers.ct2("Translator", T5)
        return lambda: model.translate_batch(pieces(texts), beam_size=1, max_input_length=source,
                                             min_decoding_length=tokens, max_decoding_length=tokens)

    def hf() -> Work:
        return peers.hf_generate(T5, texts, count, source, min_length=tokens, max_new_tokens=tokens)

    controls = {"from a file": b.marginal([*large, "--data", file], minimal)[0]}
    controls |= {"baseline": piped(bench) for bench in b.versions()[1:]}
    record(f"`predict`, {count} long texts from a pipe", [piped(b, dtype) for dtype in DTYPES],
           {"CTranslate2": measure.warm(ct2), "Transformers": measure.warm(hf)}, controls)
