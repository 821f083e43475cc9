#!/usr/bin/env python3
"""Write the goldens of the decoder-only models with tokenizers, Transformers and PEFT in float64.

Without arguments, it creates small random checkpoints in model/parity/testdata/decoders. With
"hub", it writes the goldens of a published model to model/parity/testdata/hub.
"""

import json
import pathlib
import random
import sys

import huggingface_hub
import peft
import tokenizers
import torch
import transformers
from tokenizers import normalizers, pre_tokenizers, processors, trainers

TESTDATA = pathlib.Path(__file__).resolve().parents[4] / "model/parity/testdata"
PUBLISHED = "HuggingFaceTB/SmolLM2-135M-Instruct"
EXAMPLES = [("What's 12 + 30?", "It is 42."), ("\n Où est la gare? ", "Là"), ("ok", ""),
            ("Why?", "So")]  # Four examples share the start of the chat template.
PIECES = ["a", "The", " the", "'s", "'LL", "'", " ", "  ", "\n", "\r\n", "\t", "\v", "\x85", "\xa0", "\u3000", "\x04",
          "\x1c", "1", "2345", "½", "٣", ".", "?!", "e\u0301", "é", "東京", "🙂",
          "<|im_end|>", "<|im_start|>", "<think>"]
SPLIT = (r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|%s| ?[^\s\p{L}\p{N}]+[\r\n]*|"
         r"\s*[\r\n]+|\s+(?!\S)|\s+")
CHAT = """{{ bos_token }}{% for m in messages %}
  {% if loop.first and m.role != 'system' %}
<|im_start|>system
Be brief.<|im_end|>
  {% endif %}
<|im_start|>{{ m['role'] + '\\n' + m.content FILTER }}<|im_end|>
{% endfor %}
{%- if add_generation_prompt %}<|im_start|>assistant
{% if enable_thinking is false %}<think>{% endif %}{% endif %}
"""
LLAMA3 = dict(rope_type="llama3", rope_theta=500.0, factor=8.0, low_freq_factor=1.0, high_freq_factor=4.0,
              original_max_position_embeddings=64)
VARIANTS = {
    "llama": ("llama", dict(num_key_value_heads=4, attention_bias=True, mlp_bias=True)),
    "llama3": ("llama", dict(num_key_value_heads=1, tie_word_embeddings=True, rope_parameters=LLAMA3, head_dim=8)),
    "qwen2": ("qwen2", dict(num_key_value_heads=2, tie_word_embeddings=True)),
    "qwen3": ("qwen3", dict(num_key_value_heads=2, tie_word_embeddings=True, head_dim=6)),
}
PROMPT_LENGTH, RANK, ALPHA, NEW_TOKENS, BEAMS = 3, 2, 4, 6, 3
RMS_LIMIT = 0.4
SAMPLES = 200  # The goldens hold about this many elements of each gradient.


def pattern(shape, scale, offset=0):
    """Returns values that the test can reproduce exactly."""
    i = torch.arange(torch.Size(shape).numel()) + offset
    return ((i * 37 % 101 - 50) / scale).reshape(shape)


def random_texts(n):
    r = random.Random(1)
    return ["".join(r.choices(PIECES, k=r.randrange(12))) for _ in range(n)]


def create_tokenizer(kind):
    """Trains a small tokenizer with the steps of SmolLM, Llama 3 or Qwen."""
    t = tokenizers.Tokenizer(tokenizers.models.BPE(ignore_merges=kind == "llama3"))
    digits = r"\p{N}{1,3}" if kind == "llama3" else r"\p{N}"
    first = pre_tokenizers.Split(tokenizers.Regex(SPLIT % digits), "isolated")
    if kind == "llama":
        first = pre_tokenizers.Digits(True)
    t.pre_tokenizer = pre_tokenizers.Sequence([first, pre_tokenizers.ByteLevel(False, use_regex=kind == "llama")])
    t.decoder = tokenizers.decoders.ByteLevel()
    if kind.startswith("qwen"):
        t.normalizer = normalizers.NFC()
    t.train_from_iterator(random_texts(500), trainers.BpeTrainer(
        vocab_size=380, special_tokens=["<s>", "<|im_start|>", "<|im_end|>"], show_progress=False,
        initial_alphabet=pre_tokenizers.ByteLevel.alphabet()))
    t.add_tokens([tokenizers.AddedToken("<think>", normalized=False)])
    t.post_processor = processors.Sequence([
        processors.ByteLevel(), processors.TemplateProcessing("<s> $A", special_tokens=[("<s>", 0)])])
    template = None if kind == "llama" else CHAT.replace("FILTER", "| trim" if kind == "llama3" else "")
    return transformers.PreTrainedTokenizerFast(
        tokenizer_object=t, bos_token="<s>", eos_token="<|im_end|>", chat_template=template)


def create(kind, path):
    torch.manual_seed(1)
    model_type, settings = VARIANTS[kind]
    model = transformers.AutoModelForCausalLM.from_config(transformers.AutoConfig.for_model(
        model_type, vocab_size=384, hidden_size=16, intermediate_size=24, num_hidden_layers=3, num_attention_heads=4,
        max_position_embeddings=512, bos_token_id=0, eos_token_id=2, **settings))
    for name, p in model.named_parameters():
        torch.nn.init.normal_(p, 1 if "norm" in name else 0, 0.25)
    model.to(torch.bfloat16).save_pretrained(path)
    create_tokenizer(kind).save_pretrained(path)
    (path / "tokenizer.json").write_text(tokenizers.Tokenizer.from_file(str(path / "tokenizer.json")).to_str())


def load(path, dtype):
    """Loads a model whose norms compute in dtype, whereas those of Transformers always use float32."""
    model = transformers.AutoModelForCausalLM.from_pretrained(path, dtype=dtype).eval()
    for m in model.modules():
        if type(m).__name__.endswith("RMSNorm"):
            m.forward = lambda x, m=m: m.weight * x * (x.square().mean(-1, keepdim=True) + m.variance_epsilon).rsqrt()
    return model


def per_layer(model):
    """Returns a PEFT prefix-tuning model whose keys and values come from per-layer DPT, and its rows."""
    layers, dtype = model.model.layers, model.dtype
    shape = len(layers), PROMPT_LENGTH, model.config.hidden_size
    rows = pattern(shape, 256).to(dtype).requires_grad_()

    def keys_and_values(tokens):
        parts = []
        for x, layer in zip(rows, layers):
            a = layer.self_attn
            x = layer.input_layernorm.weight * x / (1 + x.square().mean(-1, keepdim=True) / RMS_LIMIT**2).sqrt()
            keys = a.k_proj(x).view(PROMPT_LENGTH, -1, a.head_dim)
            parts += [getattr(a, "k_norm", lambda k: k)(keys).flatten(1), a.v_proj(x)]
        return torch.cat(parts, 1).repeat(len(tokens), 1, 1)

    config = peft.PrefixTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=PROMPT_LENGTH)
    model = peft.get_peft_model(model, config).to(dtype).eval()
    model.prompt_encoder["default"].forward = keys_and_values
    return model, [rows]


def adapted(model, method):
    """Returns a PEFT model and its parameters in the order of the flat vector."""
    if method == "prefix":
        return per_layer(model)
    if method == "prompt":
        config = peft.PromptTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=PROMPT_LENGTH)
    else:
        config = peft.LoraConfig(task_type="CAUSAL_LM", r=RANK, lora_alpha=ALPHA, target_modules="all-linear")
    dtype = model.dtype
    model = peft.get_peft_model(model, config).to(dtype).eval()
    params, offset = [p for p in model.parameters() if p.requires_grad], 0
    for p in params:
        p.data.copy_(pattern(p.shape, 512 if method == "prompt" else 2048, offset))
        offset += p.numel()
    return model, params


def losses_and_gradient(model, params, examples):
    losses = []
    for e in examples:
        ids = torch.tensor([e["source"] + e["target"][:-1]])
        logits = model(input_ids=ids, attention_mask=torch.ones_like(ids)).logits[0, -len(e["target"]):]
        loss = torch.nn.functional.cross_entropy(logits, torch.tensor(e["target"]), reduction="sum")
        loss.backward()
        losses.append(loss.item())
    grad = torch.cat([p.grad.flatten() for p in params]).double()
    return losses, grad[::len(grad) // SAMPLES | 1]


def generate(model, source, beams):
    ids = torch.tensor([source])
    output = model.generate(input_ids=ids, attention_mask=torch.ones_like(ids), max_new_tokens=NEW_TOKENS,
                            num_beams=beams, do_sample=False)[0, len(source):].tolist()
    return output[:output.index(2)] if 2 in output else output


def golden(path):
    fast = tokenizers.Tokenizer.from_file(f"{path}/tokenizer.json")
    chat = transformers.AutoTokenizer.from_pretrained(path)
    encode = lambda text: fast.encode(text, add_special_tokens=False).ids

    def source(text):
        if not chat.chat_template:
            return fast.encode(text + "\n").ids
        return encode(chat.apply_chat_template(
            [{"role": "user", "content": text}], add_generation_prompt=True, enable_thinking=False, tokenize=False))

    texts = [dict(text=t, ids=encode(t), source=None if "<|" in t else source(t)) for t in random_texts(120)]
    examples = [dict(texts=[s, t], source=source(s), target=encode(t) + [chat.eos_token_id]) for s, t in EXAMPLES]
    out = dict(texts=texts, examples=examples)
    for method in ("prompt", "prefix", "lora"):
        model, params = adapted(load(path, torch.float32), method)
        _, grad32 = losses_and_gradient(model, params, examples)
        outputs = [generate(model, examples[0]["source"], beams) for beams in (1, BEAMS)]
        losses, grad = losses_and_gradient(*adapted(load(path, torch.float64), method), examples)
        out[method] = dict(losses=losses, gradient=[float(f"{g:.9g}") for g in grad], outputs=outputs,
                           float32_error=((grad32 - grad).norm() / grad.norm()).item())
    return json.dumps(out, separators=(",", ":")) + "\n"


def main():
    if sys.argv[1:] == ["hub"]:
        path = huggingface_hub.snapshot_download(PUBLISHED, allow_patterns=["*.json", "model.safetensors"])
        (TESTDATA / "hub" / f"{PUBLISHED.split('/')[1]}.json").write_text(golden(path))
        return
    for kind in VARIANTS:
        create(kind, TESTDATA / "decoders" / kind)
        (TESTDATA / "decoders" / f"{kind}.json").write_text(golden(TESTDATA / "decoders" / kind))


if __name__ == "__main__":
    main()
