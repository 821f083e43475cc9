#!/usr/bin/env python3
"""Write the goldens of the encoders with sentence-transformers and PEFT in float64.

Without arguments, it creates small random checkpoints in model/parity/testdata/encoders. With
"hub", it writes the goldens of published models to model/parity/testdata/hub. Run it with "tokens"
after either.
"""

import json
import pathlib
import random
import shutil
import sys

import peft
import tokenizers
import torch
import transformers
from sentence_transformers import SentenceTransformer
from sentence_transformers.sentence_transformer import modules
from check_tokenizers import random_text
from tokenizers import normalizers, pre_tokenizers, processors, trainers

TESTDATA = pathlib.Path(__file__).resolve().parents[4] / "model/parity/testdata"
TEXTS = [
    ["My card hasn't arrived yet, when will it come?"],
    ["Où est la gare? 東京 <pad> [SEP] naïve"],
    ["The soup was cold.", "Nobody liked the dinner at all."],
    ["ok"],
]
KINDS = ["bert", "roberta", "xlm-roberta", "mpnet", "t5"]
PUBLISHED = [
    "sentence-transformers/all-MiniLM-L6-v2", "sentence-transformers/all-mpnet-base-v2",
    "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2", "intfloat/e5-small-v2",
    "google-bert/bert-base-uncased", "FacebookAI/xlm-roberta-base", "FacebookAI/roberta-base",
]
CLASSES, PROMPT_LENGTH, RANK, ALPHA = 3, 3, 2, 4
SAMPLES = 200  # The goldens hold about this many elements of each part of the gradient.


def pattern(shape, scale, offset=0):
    """Returns values that the test can reproduce exactly."""
    i = torch.arange(torch.Size(shape).numel()) + offset
    return ((i * 37 % 101 - 50) / scale).reshape(shape)


def tokenizer(kind):
    """Trains a small tokenizer with the special tokens of a model family."""
    corpus = [text for texts in TEXTS for text in texts]
    if kind in ("bert", "mpnet"):
        names = ["[CLS]", "[PAD]", "[SEP]", "[UNK]"] if kind == "bert" else ["<s>", "<pad>", "</s>", "[UNK]"]
        t = tokenizers.Tokenizer(tokenizers.models.WordPiece(unk_token="[UNK]"))
        t.normalizer = normalizers.BertNormalizer(lowercase=kind == "mpnet")
        t.pre_tokenizer = pre_tokenizers.BertPreTokenizer()
        t.train_from_iterator(corpus, trainers.WordPieceTrainer(vocab_size=90, special_tokens=names))
    elif kind == "bpe":
        names = ["<s>", "<pad>", "</s>", "<unk>"]
        t = tokenizers.Tokenizer(tokenizers.models.BPE())
        t.pre_tokenizer, alphabet = pre_tokenizers.ByteLevel(False), pre_tokenizers.ByteLevel.alphabet()
        t.train_from_iterator(corpus, trainers.BpeTrainer(vocab_size=320, special_tokens=names,
                                                          initial_alphabet=alphabet))
    else:
        names = ["<s>", "<pad>", "</s>", "<unk>"]
        t = tokenizers.Tokenizer(tokenizers.models.Unigram())
        t.pre_tokenizer = pre_tokenizers.Sequence([pre_tokenizers.WhitespaceSplit(), pre_tokenizers.Metaspace()])
        corpus = [text.replace("<pad>", "") for text in corpus]
        t.train_from_iterator(corpus, trainers.UnigramTrainer(vocab_size=90, special_tokens=names, unk_token="<unk>"))
    if kind == "t5":
        t.post_processor = processors.TemplateProcessing("$A </s>", "$A </s> $B </s>", [("</s>", 2)])
    else:
        process = processors.BertProcessing if kind == "bert" else processors.RobertaProcessing
        t.post_processor = process((names[2], 2), (names[0], 0))
    inputs = ["input_ids", "attention_mask"] + ["token_type_ids"] * (kind == "bert")
    return transformers.PreTrainedTokenizerFast(tokenizer_object=t, pad_token=names[1], model_input_names=inputs)


def create(kind, directory):
    """Saves a random checkpoint. Each family covers other modules of sentence-transformers."""
    torch.manual_seed(1)
    sizes = dict(vocab_size=96, hidden_size=18, intermediate_size=26, num_hidden_layers=2, num_attention_heads=3,
                 max_position_embeddings=70, pad_token_id=1)
    if kind == "t5":
        config = transformers.T5Config(vocab_size=96, d_model=18, d_kv=5, d_ff=26, num_layers=2, num_heads=3)
        model = transformers.T5EncoderModel(config)
    elif kind == "roberta":  # The tensors have a prefix, and there is a task head.
        model = transformers.RobertaForMaskedLM(transformers.RobertaConfig(type_vocab_size=1, **sizes))
    else:
        model = transformers.AutoModel.from_config(transformers.AutoConfig.for_model(kind, **sizes))
    for name, p in model.named_parameters():
        p.data.normal_(float("norm.weight" in name.lower()), 0.25)
    shutil.rmtree(directory, ignore_errors=True)
    model.save_pretrained(directory)
    tokenizer(kind).save_pretrained(directory)
    if kind == "roberta":
        return
    after = {
        "bert": [modules.Pooling(18, "cls"), modules.Dense(18, 11), modules.Normalize()],
        "mpnet": [modules.Pooling(18, "mean"), modules.Normalize()],
        "xlm-roberta": [modules.Pooling(18, "max")],
        "t5": [modules.Pooling(18, "lasttoken"), modules.Dense(18, 7, False, torch.nn.Identity())],
    }[kind]
    settings = dict(prompts={"query": "The "}, default_prompt_name="query") if kind == "bert" else {}
    encoder = modules.Transformer(str(directory), max_seq_length=21)
    SentenceTransformer(modules=[encoder, *after], **settings).save(str(directory), create_model_card=False)


def run(name, dtype):
    """Returns the tokens and features of each example, and the parts of an adapter's gradient."""
    st = SentenceTransformer(name, device="cpu").to(dtype).eval()
    model, prefix = st[0].auto_model, st.prompts.get(st.default_prompt_name, "")
    kind, examples = model.config.model_type, []
    for texts in TEXTS:
        texts = [" ".join(texts)] if kind == "t5" else texts  # T5 reads a pair as one text.
        tokens = st.tokenizer(prefix + texts[0], *texts[1:], truncation=True, max_length=st.max_seq_length,
                              return_tensors="pt")
        with torch.no_grad():
            features = st(dict(tokens))["sentence_embedding"][0]
        if len(texts) == 1:
            assert torch.allclose(features, st.encode(texts[0], convert_to_tensor=True), atol=1e-5)
        examples.append(dict(texts=texts, tokens=tokens, features=features))

    targets = [n for n, m in model.named_modules() if isinstance(m, torch.nn.Linear) and "pooler" not in n]
    peft.inject_adapter_in_model(peft.LoraConfig(r=RANK, lora_alpha=ALPHA, target_modules=targets), model)
    lora, offset = [p for n, p in model.named_parameters() if "lora_" in n], 0
    for p in lora:
        p.data, offset = pattern(p.shape, 2048, offset).to(dtype), offset + p.numel()
    embed = model.get_input_embeddings()
    prompt = pattern((PROMPT_LENGTH, embed.embedding_dim), 512).to(dtype).requires_grad_()
    head = pattern((CLASSES * (len(features) + 1),), 256).to(dtype).requires_grad_()
    for i, e in enumerate(examples):
        ids, extra = e["tokens"]["input_ids"][0], {}
        if kind != "t5":
            counted = torch.ones_like(ids) if kind == "bert" else (ids != 1).long()
            first = 0 if kind == "bert" else 2
            positions = counted.cumsum(0) * counted + first - 1
            extra["position_ids"] = torch.cat([torch.full([PROMPT_LENGTH], first), positions])[None]
        if "token_type_ids" in e["tokens"]:
            extra["token_type_ids"] = torch.nn.functional.pad(e["tokens"]["token_type_ids"], (PROMPT_LENGTH, 0))
        hidden = model(inputs_embeds=torch.cat([prompt, embed(ids)])[None], **extra)[0][:, PROMPT_LENGTH:]
        x = dict(token_embeddings=hidden, attention_mask=e["tokens"]["attention_mask"])
        for module in list(st)[1:]:
            x = module(x)
        logits = head[:-CLASSES].view(CLASSES, -1) @ x["sentence_embedding"][0] + head[-CLASSES:]
        (-logits.log_softmax(0)[i % CLASSES]).backward()
    parts = [prompt.grad.flatten(), torch.cat([p.grad.flatten() for p in lora]), head.grad]
    return examples, [part[:: len(part) // SAMPLES | 1] for part in parts]


def write(name, path):
    examples, gradients = run(name, torch.float64)
    _, single = run(name, torch.float32)
    rounded = lambda x: [float(f"{v:.9g}") for v in x.tolist()]
    golden = {
        "examples": [
            dict(texts=e["texts"], ids=e["tokens"]["input_ids"][0].tolist(), features=rounded(e["features"]),
                 types=e["tokens"].get("token_type_ids", 0 * e["tokens"]["input_ids"])[0].tolist())
            for e in examples
        ],
        "gradients": [rounded(g) for g in gradients],
        "float32_errors": [float((a - b).norm() / b.norm()) for a, b in zip(single, gradients)],
    }
    path.write_text(json.dumps(golden, separators=(",", ":")) + "\n")
    print(path.name, "float32 errors:", golden["float32_errors"])


def write_tokens():
    r, words = random.Random(1), " ".join(text for texts in TEXTS for text in texts).split()
    extras = [*words, *" " * 20, "....", "\x85", "<s>", "<mask>"]
    cases = [dict(texts=[random_text(r, extras) + "x" for _ in range(1 + i % 2)], limit=r.randint(12, 21))
             for i in range(40)]
    ids = {}
    tokenizer("bpe").save_pretrained(TESTDATA / "encoders/bpe")
    for name in [str(TESTDATA / "encoders" / kind) for kind in KINDS + ["bpe"]] + PUBLISHED:
        encode, key = transformers.AutoTokenizer.from_pretrained(name), name.split("/")[-1]
        prefix, ids[key] = "The " * (key == "bert"), []
        for case in cases:
            first, *second = case["texts"]
            tokens = encode(prefix + first, *second, truncation=True, max_length=case["limit"])
            types = tokens.get("token_type_ids", [0] * 99)
            # Unlike Transformers, dpt truncates a pair without counting a prefix. T5 has no pairs,
            # and treats U+0085 like SentencePiece.
            differs = second and prefix or key == "t5" and (second or "\x85" in first)
            ids[key].append(None if differs else [~i if t else i for i, t in zip(tokens["input_ids"], types)])
    (TESTDATA / "encoders/tokens.json").write_text(json.dumps(dict(cases=cases, ids=ids), separators=(",", ":")) + "\n")


if __name__ == "__main__":
    torch.set_num_threads(1)
    if sys.argv[1:] == ["tokens"]:
        write_tokens()
    for name in PUBLISHED if sys.argv[1:] == ["hub"] else []:
        write(name, TESTDATA / "hub" / (name.split("/")[1] + ".json"))
    for kind in [] if sys.argv[1:] else KINDS:
        create(kind, TESTDATA / "encoders" / kind)
        write(str(TESTDATA / "encoders" / kind), TESTDATA / "encoders" / f"{kind}.json")
