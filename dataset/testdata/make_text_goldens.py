"""Writes text_goldens.json: a thousand random predictions for free text, and for classes, with the scores of reference packages.

It needs these packages:

    pip install scikit-learn==1.9.1 numpy==2.4.6 rouge_score==0.1.2 sacrebleu==2.6.0

Run it in this directory: python make_text_goldens.py. ROUGE comes from rouge_score, BLEU from sacrebleu, both with their defaults, accuracy
and F1 from scikit-learn, exact match and F1 of words from make_metrics_goldens.py.

Texts are lists of indices into "words", joined without spaces between them, to keep the file small.
"""

import json
import pathlib
import random

import numpy as np
import sacrebleu
from rouge_score import rouge_scorer
from sklearn.metrics import accuracy_score, f1_score

from make_metrics_goldens import squad

COUNT = 1000
SEED = 7

# What tokenizers cut differently: punctuation beside digits, entities, other alphabets, white space.
HARD = [
    "1,000.5", "3.14", "a.b", "e.g.", "U.S.", "1-2", "a-b", "-5", "&amp;", "&lt;b&gt;", "&amp;lt;", "&quot;", "&", "<skipped>", "-\n", "\n",
    "$5", "50%", "don't", "o'clock", "\u00e9t\u00e9", "\u0130zmir", "\u212a", "\u65e5\u672c", "\u00a0", "\u2003", "\u001f", "\t", "...", ",,", "?!",
    "(x)", "[y]", "{z}", "~", "`q`", "\\", "/", "a_b", "A", "the", "\u201cq\u201d", "x\u00b2", "\U0001f600", "5.", ".5", ",", ".", ":", "@me", "#1",
]
PLAIN = "the a cat dog sat on mat red house ran far away from old man who saw it all and then".split()


def text(rng, length):
    """Indices of words: mostly plain ones with spaces between them."""
    out = []
    for _ in range(length):
        if out and rng.random() < 0.93:
            out.append(0)
        out.append(rng.randrange(1, len(PLAIN) + 1) if rng.random() < 0.8 else rng.randrange(len(PLAIN) + 1, len(PLAIN) + len(HARD) + 1))
    return out


def change(rng, words):
    """A prediction near an answer: pieces are left out, doubled, exchanged or new."""
    out = list(words)
    for _ in range(rng.randrange(5)):
        if not out:
            break
        at, to = sorted(rng.randrange(len(out) + 1) for _ in range(2))
        piece = rng.choice([[], out[at:to] * 2, out[at:to][::-1], text(rng, 2)])
        out[at:to] = piece
    return out


def main():
    rng = random.Random(SEED)
    words = [" "] + PLAIN + HARD

    def joined(indices):
        return "".join(words[i] for i in indices)

    examples = []
    for _ in range(COUNT):
        answers = [text(rng, rng.choice([1, 2, 5, 9, 15])) for _ in range(rng.choice([1, 1, 1, 2, 3]))]
        prediction = change(rng, rng.choice(answers)) if rng.random() < 0.9 else text(rng, rng.randrange(8))
        examples.append([prediction, answers])
    predictions = [joined(p) for p, _ in examples]
    answers = [[joined(a) for a in many] for _, many in examples]

    scorer = rouge_scorer.RougeScorer(["rouge1", "rouge2", "rougeL"])
    scored = [scorer.score_multi(a, p) for a, p in zip(answers, predictions)]
    scores = {name: 100 * float(np.mean([s[name].fmeasure for s in scored])) for name in ("rouge1", "rouge2", "rougeL")}

    def bleu(predictions, answers):
        most = max(map(len, answers))
        references = [[a[i] if i < len(a) else None for a in answers] for i in range(most)]
        return sacrebleu.corpus_bleu(predictions, references).score

    scores["bleu"] = bleu(predictions, answers)
    f1, em = zip(*(squad(p, a) for p, a in zip(predictions, answers)))
    scores["f1"], scores["em"] = 100 * float(np.mean(f1)), 100 * float(np.mean(em))

    # BLEU of single predictions shows where a tokenizer differs, and the smoothing.
    single = [bleu([p], [a]) for p, a in zip(predictions, answers)]

    # Classes: 3 is a prediction that is no label.
    labels = [rng.choice([0, 0, 1, 2]) for _ in range(COUNT)]
    named = [label if rng.random() < 0.6 else rng.randrange(4) for label in labels]
    two, said = [min(label, 1) for label in labels], [n if n < 2 else 3 if n == 3 else 0 for n in named]
    classes = {
        "labels": "".join(map(str, labels)), "predictions": "".join(map(str, named)),
        "scores": {"accuracy": 100 * accuracy_score(labels, named), "f1_macro": 100 * f1_score(labels, named, labels=[0, 1, 2], average="macro")},
        "two_predictions": "".join(map(str, said)),
        "two_scores": {"accuracy": 100 * accuracy_score(two, said), "f1": 100 * f1_score(two, said, labels=[1], average="macro")},
    }
    compact = dict(separators=(",", ":"))
    pathlib.Path("text_goldens.json").write_text(
        "{\n" + ",\n".join([
            '"words":' + json.dumps(words, **compact),
            '"scores":' + json.dumps(scores, **compact),
            '"classes":' + json.dumps(classes, **compact),
            '"bleu":' + json.dumps([float(f"{b:.10g}") for b in single], **compact),
            '"examples":[\n' + ",\n".join(json.dumps(e, **compact) for e in examples) + "\n]",
        ]) + "\n}\n", encoding="utf-8")
    print(scores, classes["scores"], classes["two_scores"])


if __name__ == "__main__":
    main()
