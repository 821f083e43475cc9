"""Runs an adapter of dpt in Transformers 4.57 or later, for inference.

    model = transformers.AutoConfig.from_pretrained(ADAPTER, trust_remote_code=True).load_model()
    model.predict(rows)

This file is the same for every adapter. config.json names the base model and describes the task.
It also holds a probe: results of dpt that the tokenizer and the model must reproduce to load.
"""

import copy
import ctypes
import datetime
import decimal
import functools
import inspect
import itertools
import json
import math
import re
import unicodedata
import uuid
import warnings
from collections.abc import Iterator, Mapping, Set
from typing import Any

import torch
import transformers
from safetensors.torch import load_file
from torch.nn import functional
from transformers.modeling_outputs import SequenceClassifierOutput
from transformers.utils import cached_file

HUB_OPTIONS = ("cache_dir", "force_download", "local_files_only", "proxies", "token")
ADAPTER_OPTIONS = HUB_OPTIONS + ("revision", "subfolder")
MODEL_OPTIONS = ADAPTER_OPTIONS + ("device_map", "dtype", "torch_dtype")
TOKENIZER_OPTIONS = ("model_max_length", "padding_side", "truncation_side", "clean_up_tokenization_spaces")
AUTO_CLASS_OPTIONS = ("adapter_kwargs", "code_revision", "name_or_path", "trust_remote_code")

SECOND_TYPE = 1 << 30  # This bit of a token ID marks the token type 1.
PROBE_TOLERANCE = 2e-3  # This is the largest error of a loss in nats, or of a feature relative to their RMS.
ROUNDING_TOLERANCE = 64  # This is the largest relative error in half precision, in units of its epsilon.
BATCH_ROWS, BATCH_TOKENS = 64, 4096  # These are the limits of a batch unless predict gets a batch_size.
ENCODER_TOKENS = 384  # This many tokens use a CPU fully.


def select(options, names):
    return {name: options[name] for name in names if options.get(name) is not None}


def warn_unused(options, used):
    for name in select(options, options.keys() - {*used, *AUTO_CLASS_OPTIONS}):
        if not name.startswith("_"):
            warnings.warn(f"The option {name} does not apply to an adapter of dpt.")


def refuse_to_save(*_, **__):
    raise NotImplementedError("The saved files would lack the adapter; copy the adapter's directory instead.")


def refuse_raw_text(*_, **__):
    raise NotImplementedError(
        "This would omit the adapter's template and special tokens. Call the tokenizer to encode inputs, or use "
        "tokenizer.base for other text.")


def read_json(path, name, options):
    with open(cached_file(path, name, **select(options, ADAPTER_OPTIONS)), encoding="utf-8") as file:
        return json.load(file)


class DptConfig(transformers.PretrainedConfig):
    model_type = "dpt-adapter"
    __slots__ = ("adapter_options",)  # Unlike other attributes, a slot is never printed or saved. It may hold a token.

    @classmethod
    def from_pretrained(cls, path, **options):
        values, unused = cls.get_config_dict(path, **options)
        result = cls.from_dict(values | {"model_type": cls.model_type}, **unused)
        config = result[0] if options.get("return_unused_kwargs") else result
        config.name_or_path = str(path)
        config.adapter_options = select(options, MODEL_OPTIONS)
        return result

    def load_model(self, **options):
        """Returns the model with the adapter. options are those of from_pretrained, such as dtype.

        If PEFT is installed and can load the adapter, the AutoModel classes may bypass this module.
        """
        model_class = DptForSequenceClassification if hasattr(self, "pooling") else DptForSeq2SeqLM
        return model_class.from_pretrained(self.name_or_path, config=self, **self.adapter_options | options)


# Rows. These functions follow package dataset, so that a row gives the same text as in dpt.


MISSING = object()
PRINTABLE = (str, int, float, decimal.Decimal, datetime.date, datetime.time, uuid.UUID)
AS_TEXT = "read the data as text, as with pandas.read_csv(path, dtype=str, keep_default_na=False)"


def plain(value: Any) -> Any:
    """Converts a cell or a row of pandas, NumPy or datasets to None, a scalar, a list or a mapping."""
    if type(value).__name__ in ("NAType", "NaTType"):
        return None
    if hasattr(value, "_asdict"):
        return value._asdict()
    if getattr(value, "ndim", None) == 0:
        kind = getattr(value.dtype, "kind", None)
        if kind in ("m", "M"):  # A time's item may be a count of nanoseconds.
            return value
        value = float(str(value)) if kind == "f" else value.item()  # The item of a float32 has false digits.
    elif hasattr(value, "keys") and getattr(value, "ndim", None) == 1:  # A Series is a row if it has names.
        return dict(value.items()) if any(isinstance(key, str) for key in value.keys()) else list(value.array)
    elif isinstance(value, tuple) or (hasattr(value, "ndim") and not hasattr(value, "columns")):
        return list(value)
    return None if isinstance(value, float) and math.isnan(value) else value


@functools.lru_cache(maxsize=4096)
def name_key(name: str) -> str:
    """Returns a name without its case, and without the spaces and invisible characters at its ends."""
    invisible = "".join(c for c in name if c.isspace() or (c <= "\uffff" and unicodedata.category(c) == "Cf"))
    return unicodedata.normalize("NFC", name.strip(invisible)).casefold()


def member(row: Mapping[Any, Any], name: str) -> Any:
    """Returns the field with a name, or else the only one with a similar name, or else MISSING."""
    names = [name] if name in row else [other for other in row if name_key(str(other)) == name_key(name)]
    return plain(row[names[0]]) if len(names) == 1 else MISSING


def find_field(value: Any, name: str) -> Any:
    """Returns a field, or MISSING. A name that no field has is a dotted path, which may pass through lists."""
    if isinstance(value, list):
        return [find_field(plain(item), name) for item in value]
    if not isinstance(value, Mapping):
        return None if value is None else MISSING
    outer, dot, inner = name.partition(".")
    found = member(value, name)
    return find_field(member(value, outer), inner) if found is MISSING and dot else found


def is_widened(value: float) -> bool:
    """Reports whether a number looks like a float32 that has gained digits, such as 3.799999952316284."""
    return len(decimal.Decimal(repr(value)).as_tuple().digits) > 14 and ctypes.c_float(value).value == value


def cell_text(value: Any, name: str) -> str:
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, float) and is_widened(value):
        raise ValueError(f"The field {name!r} is {value}, which dpt reads with fewer digits if the file has a "
                         "float32; convert the column to text.")
    if value is not None and not isinstance(value, PRINTABLE):
        raise ValueError(f"The field {name!r} is {value!r}; pass a string.")
    return "" if value is None else str(value)


def field_text(row: Mapping[Any, Any], name: str, separator: str = ", ") -> str:
    value = find_field(row, name)
    items = [plain(item) for item in value] if isinstance(value, list) else [value]
    if any(item is MISSING for item in items):
        raise ValueError(f"The field {name!r} is missing or ambiguous. The row has {list(row)}.")
    return separator.join(cell_text(item, name) for item in items)


def fill_template(template: str, row: Mapping[Any, Any], separator: str) -> tuple[str, list[range]]:
    """Returns the text of a row and the span of each field."""
    text, spans = "", []
    for brace, name, literal in re.findall(r"(\{\{|\}\})|\{([^{}]+)\}|([^{}]+)", template):
        text += brace[:1] + literal
        if name:
            value = field_text(row, name, separator)
            spans.append(range(len(text), len(text) + len(value)))
            text += value
    return text, spans


# Tasks and collections of rows. The cards of merged models quote the section above, so it needs no PyTorch.


def optional_field(row: Mapping[Any, Any], name: str) -> Any:
    value = member(row, name)
    return None if value is MISSING else value


def is_row(value: Any, task: dict[str, Any]) -> bool:
    """Reports whether a plain value is one row, and not a collection of rows."""
    has_only_lists = isinstance(value, Mapping) and all(isinstance(plain(cell), list) for cell in value.values())
    if has_only_lists and value and not task["messages"]:
        raise ValueError("Every field is a list, so this may be a row or a batch of columns. Pass a list of rows, "
                         "a DataFrame or a Dataset.")
    return value is None or isinstance(value, (Mapping, bytes, *PRINTABLE))


def list_rows(rows: Any) -> list[Any]:
    """Returns the rows of a collection. Iterating over a table would give its columns, or their names."""
    if isinstance(rows, Set):
        raise ValueError("A set has no order; pass a list.")
    if hasattr(rows, "to_pylist"):  # Arrow
        rows = rows.to_pylist()
    elif hasattr(rows, "to_dicts"):  # Polars
        rows = rows.to_dicts()
    elif hasattr(rows, "columns"):  # pandas
        rows = rows.to_dict("records")
    return [plain(row) for row in rows]


def check_integers(rows: list[Any], task: dict[str, Any]) -> None:
    """Refuses a field that pandas may have converted from 3 to 3.0, as it does if a cell is empty."""
    for name in task["fields"] or []:
        cells = [find_field(row, name) if isinstance(row, Mapping) else row for row in rows]
        filled = [cell for cell in cells if cell is not None]
        if 0 < len(filled) < len(cells) and all(isinstance(cell, float) and cell.is_integer() for cell in filled):
            raise ValueError(f"The field {name!r} has empty cells, so {filled[0]} may stand for {filled[0]:.0f}; "
                             f"{AS_TEXT}.")


def split_questions(row, task):
    """Returns one row per query of ReCoRD or per answer of MultiRC, which SuperGLUE nests in a passage."""
    passage = member(row, "passage") if task["rules"] and isinstance(row, Mapping) else None
    if task["rules"] == "record" and isinstance(passage, Mapping):
        entities = [passage["text"][span["start"] : span["end"] + 1] for span in passage["entities"]]
        return [{"query": query["query"], "entities": entities, "passage": passage["text"]} for query in row["qas"]]
    if task["rules"] == "multirc" and isinstance(passage, Mapping):
        return [{"question": question["question"], "answer": answer["text"], "paragraph": passage["text"]}
                for question in passage["questions"] for answer in question["answers"]]
    return [row]


def only(results):
    if len(results) != 1:
        raise ValueError(f"The row has {len(results)} questions; pass it to predict in a list.")
    return results[0]


def record_fields(row, template):
    entities = optional_field(row, "entities")
    if isinstance(entities, str) and entities.lstrip().startswith("["):  # A CSV file holds the list as JSON.
        entities = json.loads(entities)
    if entities is None or isinstance(entities, str):
        raise ValueError(f"The field 'entities' is {entities!r}; pass a list of strings.")

    *parts, last = field_text(row, "passage").split("\n@highlight\n")
    sentences = [part + (" " if part.endswith(tuple(".?!\"'")) else ". ") for part in parts]
    return {"query": field_text(row, "query"), "entities": sorted(set(entities)), "passage": "".join(sentences) + last}


def multirc_fields(row, template):
    untagged = lambda text: re.sub("</?b>", "", text.replace("<br>", " "))
    return {name: untagged(field_text(row, name)) for name in ("question", "answer", "paragraph")}


def wsc_pronoun(row, text):
    """Returns the pronoun, with the corrections of wsc.fixed if the text lacks it, and its word's index."""
    span = optional_field(row, "target") or row
    pronoun, index = field_text(span, "span2_text"), int(field_text(span, "span2_index"))
    if not pronoun or not 0 <= index <= text.count(" "):
        raise ValueError(f"span2_text is {pronoun!r} and span2_index is {index}; pass a word of the text.")
    if pronoun in text:
        return pronoun, index

    fixed, words = pronoun, text.split()
    if index < len(words):
        fixed = (fixed[0].lower() if words[index][0].islower() else fixed[0].upper()) + fixed[1:]
    return fixed.rstrip(".").replace("\n", " ") or pronoun, index


def nearest_word(text, word, index):
    """Returns the offset of the occurrence of a word that is closest to an index, or the later of two."""
    offsets = [match.start() for match in re.finditer(rf"(?<!\w)(?={re.escape(word)}(?!\w))", text)]
    if not offsets:
        raise ValueError(f"The field 'span2_text' is {word!r}; pass a word of the text.")
    return min(reversed(offsets), key=lambda offset: abs(text.count(" ", 0, offset) - index))


def cloze_query(text, start, stop):
    """Returns the sentence of the pronoun text[start:stop], in which ReCoRD's placeholder replaces it."""
    title_or_end = r"""(\b(?:Mr|Mrs|Ms|Dr|[A-Z])\.\s+)|[.!?]["']?\s+"""
    ends = [match for match in re.finditer(title_or_end, text, re.ASCII) if not match[1]]
    first = max((end.end() for end in ends if end.end() <= start), default=0)
    last = min((end.end() for end in ends if end.start() >= stop), default=len(text))
    possessive = "'s" if text[start:stop].lower() in ("his", "its", "my", "their", "your") else ""
    return f"{text[first:start]}@placeholder{possessive}{text[stop:last]}".strip()


def wsc_fields(row, template):
    text = field_text(row, "text")
    pronoun, index = wsc_pronoun(row, text)
    words_before = re.match(rf"(?:\S+\s){{{index}}}", text)
    if template not in ("record", "t5") and words_before and text.startswith(pronoun, words_before.end()):
        start = words_before.end()
    else:
        start = nearest_word(text, pronoun, index)

    before, after = text[:start], text[start + len(pronoun) :]
    if template == "record":
        return {"text": text, "query": cloze_query(text, start, start + len(pronoun))}
    if template != "t5":
        return {"text": f"{before}* {pronoun} *{after}", "query": ""}
    if after and after[0] != " ":
        after = (" " + after).rstrip(" ")
    return {"text": f"{before}*{pronoun}*{after}", "query": ""}


PREPROCESSORS = {"record": record_fields, "multirc": multirc_fields, "wsc": wsc_fields}


def read_messages(row: Mapping[Any, Any], name: str) -> list[Any]:
    messages = find_field(row, name)
    if isinstance(messages, str) and re.match(r"""\s*\[\s*\{\s*["'](role|from|content|value)["']""", messages):
        messages = json.loads(messages)  # A CSV file holds the list as JSON.
    if not isinstance(messages, list):
        return [{"role": "user", "content": field_text(row, name)}]
    if not all(isinstance(message, Mapping) for message in messages):
        raise ValueError(f"The field {name!r} is not one conversation; pass a list of rows, a DataFrame or a Dataset.")
    return messages


def user_message(row, task):
    """Returns the text of a conversation, which for these models has one message before its reply."""
    messages = read_messages(row, task["messages"])
    is_user = [(message.get("role") or message.get("from")) in ("user", "human") for message in messages]
    text = None
    if is_user in ([True], [True, False]):
        text = messages[0].get("value") if messages[0].get("content") is None else messages[0]["content"]
    if not isinstance(text, str) or any(optional_field(row, name) for name in ("system", "history", "tools")):
        raise ValueError("Only decoder-only models support conversations; pass one text of the user.")
    appended = [field_text(row, name) for name in task["appended_fields"] or [] if member(row, name) is not MISSING]
    return "\n\n".join(filter(None, [text, *appended]))


def is_source(row, task):
    """Reports whether a row is the model's input as it is, which bypasses the template."""
    fields = task["fields"] or []
    if isinstance(row, str):
        return len(fields) != 1
    return isinstance(row, Mapping) and "source" in row and all(find_field(row, name) is MISSING for name in fields)


# Inputs. A span is a range of characters or of tokens.


def shift(spans, offset):
    return [range(span.start + offset, span.stop + offset) for span in spans]


def shorten_longest(lengths, excess):
    """Takes each excess token from the first longest length. Returns None if one would become 0."""
    if excess > sum(max(n - 1, 0) for n in lengths):
        return None
    lengths = list(lengths)
    for _ in range(excess):
        lengths[lengths.index(max(lengths))] -= 1
    return lengths


def keep(tokens, count, left):
    """Returns the first count tokens or, if the left side is truncated, the last."""
    return tokens[max(len(tokens) - count, 0) :] if left else tokens[:count]


def truncate(ids, fields, removable, limit, left):
    """Shortens the longest fields or, if that is not enough, the removable tokens as a whole."""
    excess = max(len(ids) - limit, 0)
    kept = shorten_longest([len(field) for field in fields], excess)
    if kept is None:
        fields, kept = [removable], [max(len(removable) - excess, 0)]
    removed = {i for field, n in zip(fields, kept) for i in set(field) - set(keep(field, n, left))}
    if removed:
        warnings.warn(f"An input was truncated to the limit of {limit} tokens.")
    return [token for i, token in enumerate(ids) if i not in removed]


def split_windows(ids, fields, window, short_window, limit, left):
    """Divides the long fields among windows that repeat the rest. Returns None if there is no room."""
    fixed = len(ids) - sum(map(len, fields))
    if len(fields) == 1 and fixed <= short_window // 2:
        window = min(window, short_window)

    for count in itertools.count(2):
        room = min(window, limit // count) - fixed
        share = room // len(fields)
        if share < 1:
            return None
        divided = [field for field in fields if len(field) > share]
        sizes = [math.ceil(len(field) / count) for field in divided]
        excess = sum(sizes) + sum(len(field) for field in fields if len(field) <= share) - room
        if excess <= 0 or count * window >= limit:
            break
    if excess > 0:
        warnings.warn(f"An input was truncated to the limit of {limit} tokens.")

    windows, end = [[] for _ in range(count)], 0
    for field, size in zip(divided, shorten_longest(sizes, excess)):
        kept = keep(ids[field.start : field.stop], count * size, left)
        for i, tokens in enumerate(windows):
            tokens += ids[end : field.start] + kept[len(kept) * i // count : len(kept) * (i + 1) // count]
        end = field.stop
    return [tokens + ids[end:] for tokens in windows]


def extend_tokenizer(base, inputs):
    """Returns a tokenizer that is both a DptTokenizer and an instance of the class of base."""
    self = object.__new__(type("DptTokenizer", (DptTokenizer, type(base)), {}))
    vars(self).update(vars(base), base=base, inputs=inputs)
    return self


class DptTokenizer:
    """Encodes rows as in training: with the task's template, the prefix, truncation and windows.

    It inherits padding, decoding and the vocabulary from the base model's tokenizer, self.base.
    """

    save_pretrained = refuse_to_save
    tokenize = apply_chat_template = prepare_for_model = refuse_raw_text

    def __reduce__(self):
        return extend_tokenizer, (self.base, self.inputs), vars(self)

    @classmethod
    def register_for_auto_class(cls, auto_class=None):
        """Does nothing. AutoTokenizer calls it."""

    @classmethod
    def from_pretrained(cls, path, **options):
        config = read_json(path, "config.json", options)
        classes = read_json(path, "tokenizer_config.json", options)
        name = classes.get("base_tokenizer_class") or classes["tokenizer_class"]
        base_class = getattr(transformers, name + "Fast", None) or getattr(transformers, name)

        # Transformers 4 would warn that the files name this class instead of the base class.
        logger = transformers.logging.get_logger("transformers.tokenization_utils_base")
        hide = lambda record: cls.__name__ not in record.getMessage()
        logger.addFilter(hide)
        try:
            base = base_class.from_pretrained(path, **select(options, ADAPTER_OPTIONS))
        finally:
            logger.removeFilter(hide)

        inputs = config["inputs"]
        if base.pad_token is None:
            base.pad_token = base.convert_ids_to_tokens(0)
        self = extend_tokenizer(base, inputs)
        self.model_input_names = ["input_ids", "attention_mask"]
        if inputs["pair"] or inputs["window_length"]:
            self.model_input_names.insert(1, "token_type_ids")

        settings = {"model_max_length": inputs["max_source_length"], "clean_up_tokenization_spaces": False,
                    "padding_side": "right", "truncation_side": "left" if inputs["truncates_left"] else "right"}
        for name, value in (settings | select(options, TOKENIZER_OPTIONS)).items():
            setattr(self, name, value)
        warn_unused(options, MODEL_OPTIONS + TOKENIZER_OPTIONS + ("config", "use_fast"))

        probe = config["probe"]
        if (tokens := self.token_ids(probe["text"])) != probe["tokens"]:
            raise RuntimeError(
                f"The tokenizer of {path} does not match the probe: Transformers {transformers.__version__} encodes "
                f"{probe['text']!r} as {tokens}, but training gave {probe['tokens']}. Restore the tokenizer's "
                "files, install another version of Transformers, or use dpt predict.")
        return self

    def __call__(self, text=None, text_pair=None, text_target=None, *, task=None, add_special_tokens=True,
                 padding=None, truncation=None, max_length=None, pad_to_multiple_of=None, padding_side=None,
                 return_tensors=None, return_attention_mask=None, return_token_type_ids=None, verbose=True, **options):
        """Encodes a row or a list of rows. A row is a dict of fields, or the text of the only one.

        The adapter's length limit always applies. Tensors are padded by default. The windows of a long
        input are concatenated, and token_type_ids // 2 is a token's window.
        """
        if not add_special_tokens:
            refuse_raw_text()
        if unsupported := [name for name, value in options.items() if value]:
            raise ValueError(f"The adapter's tokenizer does not support {unsupported}; omit them.")
        if truncation in ("only_first", "only_second"):
            raise ValueError("The adapter truncates the longest field, as in training; pass truncation=True.")

        truncates = truncation in (True, "longest_first") or (truncation is None and max_length and not padding)
        limit = (max_length or self.model_max_length) if truncates else None
        given = text_target if text is None else text
        single = is_row(plain(given), self.find_task(task))
        if not single and not isinstance(given, (list, tuple)):  # A pipeline would keep only the first result.
            raise ValueError(f"Got a {type(given).__name__}; pass a row or a list of rows.")
        listed = lambda rows: [plain(rows)] if single else list_rows(rows)
        batches = []
        if text is not None:
            rows = listed(text) if text_pair is None else list_rows(zip(listed(text), listed(text_pair), strict=True))
            batches.append(self.encode_rows(rows, self.find_task(task), limit, return_token_type_ids))
        if text_target is not None:
            targets = [self.target_ids(target, limit) for target in listed(text_target)]
            batches.append({"input_ids": targets})

        padding = bool(return_tensors) if padding is None else padding
        batch, *targets = [
            self.pad(batch, padding=padding, max_length=max_length if padding == "max_length" else None,
                     pad_to_multiple_of=pad_to_multiple_of, padding_side=padding_side, verbose=verbose,
                     return_attention_mask=return_attention_mask) for batch in batches]
        if targets:
            batch["labels"] = targets[0]["input_ids"]
        batch = {name: rows[0] if single and not return_tensors else rows for name, rows in batch.items()}
        return transformers.BatchEncoding(batch, tensor_type=return_tensors)

    def encode(self, text, text_pair=None, **options):
        return self.encode_plus(text, text_pair, **options)["input_ids"]

    def encode_plus(self, text, text_pair=None, **options):
        if not is_row(plain(text), self.find_task(options.get("task"))):
            raise ValueError("Pass one text or one dict of fields, or call the tokenizer with a list of them.")
        return self(text, text_pair, **options)

    def batch_encode_plus(self, batch_text_or_text_pairs, **options):
        return self(batch_text_or_text_pairs, **options)

    def encode_rows(self, rows, task, limit, return_token_type_ids):
        check_integers(rows, task)
        sources = [self.encode_source(*self.format(row, task), limit) for row in rows]
        batch = {"input_ids": [[token % SECOND_TYPE for window in source for token in window] for source in sources]}
        if return_token_type_ids is None:
            return_token_type_ids = "token_type_ids" in self.model_input_names
        if return_token_type_ids:
            batch["token_type_ids"] = [
                [token // SECOND_TYPE + 2 * i for i, window in enumerate(source) for token in window]
                for source in sources]
        return batch

    def find_task(self, name):
        tasks = {task["name"]: task for task in self.inputs["tasks"]}
        if name is not None and name not in tasks:
            raise ValueError(f"The adapter has no task {name!r}; pass one of {list(tasks)}.")
        return tasks.get(name, self.inputs["tasks"][0])

    def format(self, row, task):
        """Returns the source of a row, and the spans that truncation shortens first."""
        if is_source(row, task):
            return row if isinstance(row, str) else field_text(row, "source"), []
        if not task["fields"]:
            raise ValueError("The adapter records no task; pass a text.")
        if not isinstance(row, Mapping):
            texts = row if isinstance(row, list) else [row]
            if len(texts) != len(task["fields"]):
                raise ValueError(f"Got {len(texts)} texts for a row, but the task's fields are {task['fields']}.")
            row = dict(zip(task["fields"], texts))

        if task["messages"]:
            return user_message(row, task), []
        if preprocess := PREPROCESSORS.get(task["rules"]):
            row = preprocess(only(split_questions(row, task)), self.inputs["template"])
        text, fields = fill_template(task["source"], row, task["list_separator"])
        return text, [] if task["truncates_end"] else fields

    def token_ids(self, text):
        text = text.lower() if self.inputs["lowercase"] else text
        return self.base.encode(text, add_special_tokens=False, verbose=False)

    def target_ids(self, text, limit=None):
        ids, (start, end) = self.token_ids(text), (tokens or [] for tokens in self.inputs["single"])
        return start + keep(ids, limit - len(start + end) if limit else len(ids), self.truncation_side == "left") + end

    def target_text(self, ids):
        skipped = {self.base.pad_token_id, self.base.eos_token_id}
        if not self.inputs.get("keep_sentinels"):
            skipped.update(self.base.all_special_ids)
            skipped.update(token for token, added in self.base.added_tokens_decoder.items() if added.special)
        skipped.discard(self.base.unk_token_id)  # It marks where a character is missing.
        return self.base.decode([token for token in ids if token not in skipped], skip_special_tokens=False,
                                spaces_between_special_tokens=False, clean_up_tokenization_spaces=False)

    def token_spans(self, text, fields, ids):
        """Converts spans of text to spans of its tokens. A token that ends after a field is not in it."""
        spans, end = [], 0
        for field in fields:
            start = max(end, len(self.token_ids(text[: field.start])))
            leading = self.token_ids(text[: field.stop])
            while end < min(len(leading), len(ids)) and leading[end] == ids[end]:
                end += 1
            spans.append(range(min(start, end), end))
        return spans

    def encode_source(self, text, fields, max_length):
        """Returns the token IDs of each window."""
        limit, window, prefix = (self.inputs[key] for key in ("max_source_length", "window_length", "prefix"))
        limit = min(limit, max_length or limit)
        left = self.truncation_side == "left"
        ids, spans, removable = self.join_texts(prefix + text, shift(fields or [range(len(text))], len(prefix)))
        if 0 < window < min(limit, len(ids)):
            if windows := split_windows(ids, spans, window, self.inputs["short_window"], limit, left):
                return windows
        if self.inputs["pair"] and len(spans) == 2:
            spans.sort(key=len)  # The longer text keeps an odd token.
        return [truncate(ids, spans, removable, min(filter(None, (limit, window, self.inputs["max_length"]))), left)]

    def join_texts(self, text, fields):
        """Returns all token IDs, the span of each field, and the indices of the text's tokens."""
        layout, parts = "single", [(text, fields)]
        if self.inputs["pair"] and len(fields) == 2:
            split = fields[0].stop
            resume = fields[1].start - len(text[split : fields[1].start].lstrip())
            layout, parts = "pair", [(text[:split], fields[:1]), (text[resume:], shift(fields[1:], -resume))]

        special = [tokens or [] for tokens in self.inputs[layout]]
        ids, spans, indices = [], [], []
        for (part, part_fields), before, token_type in zip(parts, special, self.inputs[layout + "_types"]):
            tokens = self.token_ids(part)
            ids += before
            spans += shift(self.token_spans(part, part_fields, tokens), len(ids))
            indices += range(len(ids), len(ids) + len(tokens))
            ids += [token | token_type for token in tokens]
        return ids + special[-1], spans, indices


# Per-layer prompts. These functions replace the forward method of an attention module, because not
# every model and version of Transformers supports AttentionInterface.


def split_heads(x, size):
    return x.view(*x.shape[:2], -1, size).transpose(1, 2)


def refuse_unsupported(head_mask=None, layer_head_mask=None, output_attentions=None, **_):
    if output_attentions:
        raise ValueError("Per-layer prompts do not return attention weights; omit output_attentions.")
    if head_mask is not None or layer_head_mask is not None:
        raise ValueError("Per-layer prompts do not support head masks; omit them.")


def attend(module, query, key, value, mask, bias, scale):
    """Attends to the module's prompt, which has no mask or position bias, and to the keys.

    The fused operation does not round the scores, which in half precision can triple a model's error.
    """
    if bias is None:
        bias = query.new_zeros(1, 1, 1, key.shape[2])
    if mask is not None:
        if getattr(mask, "ndim", None) != 4:
            raise ValueError('Per-layer prompts need the attention implementation "eager" or "sdpa".')
        mask = mask[..., : key.shape[2]]
        bias = torch.where(mask, bias, -torch.inf) if mask.dtype == torch.bool else bias + mask
    bias = functional.pad(bias.to(query.dtype), (module.prompt_key.shape[1], 0))

    prepend = lambda prompt, x: torch.cat([split_heads(prompt, x.shape[3]).expand(x.shape[0], -1, -1, -1), x], 2)
    key, value = prepend(module.prompt_key, key), prepend(module.prompt_value, value)
    return functional.scaled_dot_product_attention(query, key, value, bias, scale=scale).transpose(1, 2).flatten(2)


def bert_attention(self, hidden_states, attention_mask=None, *_, **options):
    refuse_unsupported(**options)
    size = self.attention_head_size
    query, key, value = (split_heads(linear(hidden_states), size) for linear in (self.query, self.key, self.value))
    return attend(self, query, key, value, attention_mask, None, size**-0.5), None


def mpnet_attention(self, hidden_states, attention_mask, *arguments, **options):
    *head_mask, position_bias = arguments  # Only Transformers 4 passes a head mask.
    refuse_unsupported(*head_mask, **options)
    size = self.attention_head_size
    query, key, value = (split_heads(linear(hidden_states), size) for linear in (self.q, self.k, self.v))
    return (self.o(attend(self, query, key, value, attention_mask, position_bias, size**-0.5)),)


def t5_attention(self, hidden_states, mask=None, key_value_states=None, position_bias=None, **options):
    refuse_unsupported(**options)
    size = self.key_value_proj_dim
    cross = key_value_states is not None
    cache = next((x for x in options.values() if isinstance(x, transformers.Cache)), None)  # Its name varies.
    if cache is not None:
        cache = cache.cross_attention_cache if cross else cache.self_attention_cache
        if not isinstance(cache, transformers.DynamicCache):
            raise ValueError("Per-layer prompts need the default cache; omit cache_implementation.")

    if cross and cache is not None and cache.get_seq_length(self.layer_idx):
        key, value = cache.layers[self.layer_idx].keys, cache.layers[self.layer_idx].values
    else:
        states = key_value_states if cross else hidden_states
        key, value = split_heads(self.k(states), size), split_heads(self.v(states), size)
        if cache is not None:
            key, value = cache.update(key, value, self.layer_idx)

    if self.has_relative_attention_bias:
        position_bias = self.compute_bias(key.shape[2], key.shape[2])[:, :, -hidden_states.shape[1] :]
    query = split_heads(self.q(hidden_states), size)
    if mask is None and self.is_decoder and not cross:  # With "sdpa", Transformers omits a plain causal mask.
        mask = query.new_ones(1, 1, query.shape[2], key.shape[2], dtype=torch.bool).tril(key.shape[2] - query.shape[2])
    return self.o(attend(self, query, key, value, mask, position_bias, scale=1)), position_bias, None


def umt5_attention(self, hidden_states, encoder_hidden_states=None, attention_mask=None, **options):
    return t5_attention(self, hidden_states, attention_mask, encoder_hidden_states, **options)[0], None


ATTENTION = {"bert": bert_attention, "roberta": bert_attention, "xlm-roberta": bert_attention,
             "mpnet": mpnet_attention, "t5": t5_attention, "mt5": t5_attention, "umt5": umt5_attention}


def attach_prompts(base, config, tensors):
    for layer in config.prompt_layers or []:
        module = base.get_submodule(layer["name"])
        prompt = tensors[layer["name"] + ".prompt"][None].to(next(module.parameters()))
        prompt = prompt / (1 + prompt.square().mean(-1, keepdim=True) / config.prompt_rms_limit**2).sqrt()
        if layer["norm"]:
            prompt = prompt * base.get_submodule(layer["norm"]).weight.to(prompt)
        for part in "key", "value":
            module.register_buffer("prompt_" + part, module.get_submodule(layer[part])(prompt))
        module.forward = functools.partial(ATTENTION[base.config.model_type], module)


# An input prompt. These hooks precede the forward methods of T5's encoder and decoder.


def insert_prompt(prompt, tokens, mask):
    """Puts a batch of prompts between any left padding and the tokens, so that padding changes no distance."""
    length, joined = prompt.shape[1], torch.cat([prompt, tokens], 1)
    position = torch.arange(joined.shape[1], device=mask.device)
    padding = mask.long().argmax(1, keepdim=True)
    order = torch.where(position < padding, position + length, position - padding)
    order = torch.where(position < padding + length, order, position)
    return joined[torch.arange(len(joined), device=mask.device)[:, None], order]


def extend_mask(mask, length):
    return insert_prompt(mask.new_ones(len(mask), length), mask, mask)


def prompt_encoder(encoder, arguments, options):
    options = dict(zip(("input_ids", "attention_mask"), arguments)) | options
    tokens, mask = options.get("inputs_embeds"), options.get("attention_mask")
    if tokens is None:
        tokens = encoder.embed_tokens(options["input_ids"])
    if mask is None:
        mask = tokens.new_ones(tokens.shape[:2], dtype=torch.long)
    embeddings = insert_prompt(encoder.prompt.to(tokens).expand(len(tokens), -1, -1), tokens, mask)
    mask = extend_mask(mask, len(encoder.prompt))
    return (), options | {"input_ids": None, "inputs_embeds": embeddings, "attention_mask": mask}


def prompt_decoder(decoder, arguments, options):
    """Extends the caller's mask to the encoder's output, which includes the prompt."""
    if (mask := options.get("encoder_attention_mask")) is not None:
        length = options["encoder_hidden_states"].shape[1] - mask.shape[1]
        options = options | {"encoder_attention_mask": extend_mask(mask, length)}
    return arguments, options


def attach_input_prompt(base, prompt):
    base.encoder.register_buffer("prompt", prompt.to(base.encoder.embed_tokens.weight))
    base.encoder.register_forward_pre_hook(prompt_encoder, with_kwargs=True)
    base.decoder.register_forward_pre_hook(prompt_decoder, with_kwargs=True)


# LoRA.


def merge_lora(base, config, tensors):
    for name, down in tensors.items():
        if match := re.fullmatch(r"base_model\.model\.(.*)\.lora_A\.weight", name):
            weight = base.get_submodule(match[1]).weight
            up = tensors[name.replace("lora_A", "lora_B")]
            weight.data = weight + (config.lora_scale * up @ down).to(weight)


# Models.


def fast_linear(input: torch.Tensor, weight: torch.Tensor, bias: torch.Tensor | None = None) -> torch.Tensor | None:
    """Uses oneDNN for float32, which on AMD's CPUs is twice as fast as PyTorch's default, MKL."""
    has_both = torch.backends.mkl.is_available() and torch.backends.mkldnn.is_available()
    if input.dtype != torch.float32 or not has_both or not torch.backends.mkldnn.enabled:
        return None
    return functional.linear(input.to_mkldnn(), weight, bias).to_dense()


def fast_attention(query: torch.Tensor, key: torch.Tensor, value: torch.Tensor, attn_mask: torch.Tensor | None = None,
                   dropout_p: float = 0, is_causal: bool = False, *, scale: float | None = None,
                   enable_gqa: bool = False) -> torch.Tensor | None:
    """Attends from one token in bfloat16, for which the fused operation is several times slower."""
    is_plain = attn_mask is not None and attn_mask.is_floating_point() and not (dropout_p or is_causal or enable_gqa)
    if query.dtype != torch.bfloat16 or query.shape[2] != 1 or scale is None or not is_plain:
        return None
    queries, keys = query.flatten(0, 1), key.flatten(0, 1).mT
    rounded = queries @ keys
    scores = rounded.float() + torch.baddbmm(rounded, queries, keys, beta=-1)  # This restores what rounding lost.
    return (scores.unflatten(0, query.shape[:2]) * scale + attn_mask).softmax(-1).to(value) @ value


class FastOnCpu(torch.overrides.TorchFunctionMode):
    """Replaces slow operations while predict runs, without changing the model. None selects the original."""

    replacements = {functional.linear: fast_linear, functional.scaled_dot_product_attention: fast_attention}

    def __torch_function__(self, function: Any, types: Any, arguments: Any = (), options: Any = None) -> Any:
        result = None
        if function in self.replacements and arguments and arguments[0].is_cpu and not torch.is_autocast_enabled("cpu"):
            result = self.replacements[function](*arguments, **options or {})
        return function(*arguments, **options or {}) if result is None else result


@torch.no_grad()
def predict_in_batches(predict, model, rows, batch_size=None, task=None, **options):
    """Returns what dpt predict writes as JSON for a row, or for a file of rows."""
    tokenizer, rows = model.tokenizer, plain(rows)
    if is_row(rows, tokenizer.find_task(task)):
        return only(predict_in_batches(predict, model, [rows], batch_size, task, **options))

    task = tokenizer.find_task(task)
    rows = [question for row in list_rows(rows) for question in split_questions(row, task)]
    encoded = tokenizer.encode_rows(rows, task, None, None)
    lengths = [len(ids) for ids in encoded["input_ids"]]

    predictions = [None] * len(rows)
    for as_source in False, True:  # A model that ranks labels generates text for a source.
        indices = [i for i, row in enumerate(rows) if is_source(row, task) == as_source]
        for batch in batches_by_length(indices, lengths, batch_size):
            inputs = tokenizer.pad({name: [values[i] for i in batch] for name, values in encoded.items()},
                                   padding_side="right", return_tensors="pt", verbose=False).to(model.device)
            with FastOnCpu():
                results = predict(model, inputs, task, as_source, **options)
            for i, prediction in zip(batch, results, strict=True):
                predictions[i] = prediction
    return predictions


def batches_by_length(indices: list[int], lengths: list[int], size: int | None) -> Iterator[list[int]]:
    """Groups rows of similar lengths, so that little of a batch is padding."""
    if size is not None and size < 1:
        raise ValueError(f"batch_size is {size}; pass a positive number.")
    indices = sorted(indices, key=lambda i: -lengths[i])
    start = 0
    while start < len(indices):
        count = size or max(1, min(BATCH_ROWS, BATCH_TOKENS // max(1, lengths[indices[start]])))
        yield indices[start : start + count]
        start += count


def classification(labels, probabilities, thresholds=None):
    by_label = dict(zip(labels, probabilities.tolist()))
    if thresholds is None:
        return {"label": max(labels, key=by_label.get), "probabilities": by_label}
    chosen = [label for label, threshold in zip(labels, thresholds) if by_label[label] > threshold]
    return {"label": ", ".join(chosen), "labels": chosen, "probabilities": by_label}


class DptPreTrainedModel(transformers.PreTrainedModel):
    """Loads the base model, applies the adapter and checks the probe.

    The result has a tokenizer, and the method predict(rows, batch_size=None, task=None, **generation).
    """

    config_class = DptConfig

    @classmethod
    @torch.no_grad()
    def from_pretrained(cls, path, *, config, **options):
        outputs = {name: True for name in ("output_attentions", "output_hidden_states") if getattr(config, name)}
        warn_unused(options | outputs, MODEL_OPTIONS)
        if not config.base_model:
            raise ValueError(f"{path} does not name its base model; pass base_model=DIRECTORY. The command "
                             "dpt model export writes the model that is embedded in dpt.")

        tokenizer = DptTokenizer.from_pretrained(path, **select(options, ADAPTER_OPTIONS))
        model = cls.load(path, config, torch.float32, options)
        cls.check_probe(model, config, path, torch.float32)

        # Transformers decides which weights stay in float32. The others are rounded only once.
        dtype = options.get("dtype") or options.get("torch_dtype") or config.dtype
        dtype = getattr(torch, dtype) if isinstance(dtype, str) and dtype != "auto" else dtype
        if dtype not in (None, "auto", torch.float32):
            weights = model.state_dict()
            model = cls.load(path, config, dtype, options)
            model.load_state_dict(weights)
            cls.check_probe(model, config, path, dtype)

        # Tools load a tokenizer by the model's name, and that of the base model would omit the template.
        model.name_or_path = model.config.name_or_path = str(path)
        model.tokenizer = tokenizer
        model.predict = functools.partial(predict_in_batches, cls.predict_batch, model)
        model.save_pretrained = refuse_to_save
        return model

    @classmethod
    def load(cls, path, config, dtype, options):
        source = select(options, HUB_OPTIONS) | {"revision": config.base_revision}
        base_config = transformers.AutoConfig.from_pretrained(config.base_model, trust_remote_code=False, **source)
        base = cls.base_class(base_config.model_type).from_pretrained(
            config.base_model, trust_remote_code=False, dtype=dtype, device_map=options.get("device_map"),
            attn_implementation="eager" if config.prompt_layers else None, **source)

        tensors = load_file(cached_file(path, "adapter_model.safetensors", **select(options, ADAPTER_OPTIONS)))
        merge_lora(base, config, tensors)
        attach_prompts(base, config, tensors)
        return cls.assemble(base, config, tensors, source).eval()

    @classmethod
    def check_probe(cls, model, config, path, dtype):
        probe = config.probe
        if probe["source"] is None:  # The job was still running.
            return
        padded = {"input_ids": [probe["source"] + [0]], "attention_mask": [[1] * len(probe["source"]) + [0]]}
        inputs = {name: torch.tensor(values, device=model.device) for name, values in padded.items()}
        losses = cls.probe_losses(model, inputs, probe).cpu()
        expected = torch.tensor(probe["losses"] or math.nan)
        rounded = torch.finfo(dtype).bits < 32
        error = ((losses - expected).abs() / (1 + expected if rounded else 1)).max()
        if probe.get("features"):
            features = torch.tensor(probe["features"])
            difference = (model.features(**inputs)[0].cpu() - features).abs().max()
            error = error.maximum(difference / features.square().mean().sqrt())
        if rounded and not error <= ROUNDING_TOLERANCE * torch.finfo(dtype).eps:
            raise RuntimeError(
                f"The model of {path} does not match the probe in {dtype}: a result has a relative error of "
                f"{error:.2g}. Load it with dtype=torch.float32.")
        if not rounded and not error <= PROBE_TOLERANCE:
            raise RuntimeError(
                f"The model of {path} does not match the probe: a result differs from that in dpt by {error:.2g}. "
                f"Check that {config.base_model} is the model that was trained on, that the adapter's files are "
                f"unchanged, and that TF32 is off. Otherwise Transformers {transformers.__version__} is "
                "incompatible; install another version, or export the adapter with a newer dpt.")


class DptForSeq2SeqLM(DptPreTrainedModel):
    """from_pretrained returns a model of the base model's own class, with the prompts attached."""

    @staticmethod
    def base_class(model_type):
        return transformers.AutoModelForSeq2SeqLM

    @staticmethod
    def assemble(base, config, tensors, source):
        if "prompt_embeddings" in tensors:
            attach_input_prompt(base, tensors["prompt_embeddings"])
        base.generation_config.max_new_tokens = None  # It would take precedence over a caller's max_length.
        base.generation_config.max_length = config.max_target_length + 1  # This includes the start token.
        base.generation_config.num_beams = 1
        base.generation_config.do_sample = False
        # The model's own constraints could forbid the adapter's targets, so training ignored them too.
        base.generation_config.update(min_length=0, min_new_tokens=None, no_repeat_ngram_size=0, repetition_penalty=1.0)
        base.greedy_config = copy.deepcopy(base.generation_config)
        base.config.task_specific_params = None  # Pipelines would add the prefixes of T5's own tasks.
        base.config.num_layers = base.config.num_decoder_layers  # Transformers sizes the cache by the former.
        return base

    @staticmethod
    def probe_losses(model, inputs, probe):
        """Forces generate to write each target, so that the probe also covers the cache."""
        if (prompt := getattr(model.encoder, "prompt", None)) is not None:
            model.encoder.prompt = prompt[: probe["prompt_length"]]

        losses = []
        for target in probe["targets"]:
            output = model.generate(
                **inputs, prefix_allowed_tokens_fn=lambda _, ids: [target[len(ids) - 1]], max_length=len(target) + 1,
                output_logits=True, return_dict_in_generate=True)
            losses.append(functional.cross_entropy(torch.cat(output.logits), output.sequences[0, 1:], reduction="sum"))

        if prompt is not None:
            model.encoder.prompt = prompt
        return torch.stack(losses)

    @staticmethod
    def predict_batch(model, inputs, task, as_source, **generation):
        if task["labels"] and not as_source:
            if generation:
                raise ValueError(f"{list(generation)} have no effect on classification; omit them.")
            scores = score_targets(model, inputs, [model.tokenizer.target_ids(text) for text in task["targets"]])
            return [classification(task["labels"], row) for row in scores.softmax(1)]

        if not generation and model.generation_config == model.greedy_config:
            return [model.tokenizer.target_text(ids) for ids in decode_greedily(model, inputs)]
        check_generation(generation, model.generation_config)
        if "max_new_tokens" not in generation:  # Transformers 4 lengthens a default of exactly 20.
            generation.setdefault("max_length", model.generation_config.max_length)
        return [model.tokenizer.target_text(ids) for ids in model.generate(**inputs, **generation).tolist()]


def check_generation(options: dict[str, Any], defaults: Any) -> None:
    """Refuses the options of generate that would not give one text for each row, or that belong to one batch."""
    refused = [name for name, value in options.items() if torch.is_tensor(value)]
    refused += select(options, ("generation_config", "streamer"))
    if options.get("return_dict_in_generate", defaults.return_dict_in_generate):
        refused.append("return_dict_in_generate")
    if options.get("num_return_sequences", defaults.num_return_sequences) not in (None, 1):
        refused.append("num_return_sequences")
    if refused:
        raise ValueError(f"predict does not support {refused}. Pass settings such as max_length as keywords, or call "
                         "model.generate(**model.tokenizer(rows, return_tensors='pt')).")


def encode_batch(model: Any, inputs: Any) -> torch.Tensor:
    """Runs the encoder. A CPU gets a few rows at a time, which have less padding and stay in its caches."""
    rows = max(1, ENCODER_TOKENS // inputs.input_ids.shape[1]) if model.device.type == "cpu" else len(inputs.input_ids)
    parts = []
    for ids, mask in zip(inputs.input_ids.split(rows), inputs.attention_mask.split(rows)):
        length = int(mask.sum(1).max())
        states = model.get_encoder()(input_ids=ids[:, :length], attention_mask=mask[:, :length])[0]
        parts.append(functional.pad(states, (0, 0, 0, ids.shape[1] - length)))
    return torch.cat(parts)


def decode(model: Any, encoded: torch.Tensor, mask: torch.Tensor, ids: torch.Tensor, cache: Any) -> torch.Tensor:
    """Returns the logits [rows, tokens, vocabulary] of the tokens that follow those in the cache."""
    name = "cache" if "cache" in inspect.signature(model.forward).parameters else "past_key_values"
    return model(encoder_outputs=(encoded,), attention_mask=mask, decoder_input_ids=ids, use_cache=True,
                 **{name: cache}).logits


def score_targets(model: Any, inputs: Any, targets: list[list[int]]) -> torch.Tensor:
    """Returns the log probabilities [rows, targets]. All targets share the keys and values of the source."""
    encoded, cross = encode_batch(model, inputs), transformers.DynamicCache()
    scores = []
    for target in targets:
        ids = torch.tensor([[model.config.decoder_start_token_id, *target]] * len(encoded), device=model.device)
        cache = transformers.EncoderDecoderCache(transformers.DynamicCache(), cross)
        logits = decode(model, encoded, inputs.attention_mask, ids[:, :-1], cache)
        scores.append(logits.float().log_softmax(-1).gather(2, ids[:, 1:, None]).sum((1, 2)))
    return torch.stack(scores, 1)


def decode_greedily(model: Any, inputs: Any) -> list[list[int]]:
    """Is like generate, which would keep computing the finished rows until the last one has ended."""
    config = model.generation_config
    encoded, mask = encode_batch(model, inputs), inputs.attention_mask
    cache = transformers.EncoderDecoderCache(transformers.DynamicCache(), transformers.DynamicCache())
    outputs: list[list[int]] = [[] for _ in encoded]
    rows = torch.arange(len(encoded), device=model.device)
    tokens = torch.full_like(rows, config.decoder_start_token_id)
    running = torch.ones_like(rows, dtype=torch.bool)
    end = torch.tensor(config.eos_token_id, device=model.device)

    for _ in range(config.max_length - 1):
        logits = decode(model, encoded, mask, tokens[:, None], cache)[:, -1]
        tokens = torch.from_numpy(logits.float().numpy().argmax(1)) if logits.is_cpu else logits.argmax(1)  # Faster.
        for row, token in zip(rows[running].tolist(), tokens[running].tolist()):
            outputs[row].append(token)

        running &= ~torch.isin(tokens, end)
        kept = running.nonzero()[:, 0]
        if len(kept) == 0:
            break
        if len(kept) <= len(rows) * 3 / 4:  # Removing rows copies the cache.
            cache.batch_select_indices(kept)
            encoded, mask, rows, tokens, running = (x[kept] for x in (encoded, mask, rows, tokens, running))
    return outputs


def is_capturing():
    """Reports whether torch.export or torch.jit.trace is recording a graph."""
    return torch.jit.is_tracing() or getattr(torch.compiler, "is_exporting", torch.compiler.is_compiling)()


def load_linear(tensors, name):
    weight = tensors[name + ".weight"]
    layer = torch.nn.Linear(weight.shape[1], weight.shape[0], bias=name + ".bias" in tensors)
    layer.load_state_dict({key: tensors[f"{name}.{key}"] for key in layer.state_dict()})
    return layer


class DptForSequenceClassification(DptPreTrainedModel):
    """Applies a linear head to the pooled hidden states of the base model."""

    @staticmethod
    def base_class(model_type):
        return transformers.AutoModelForTextEncoding if model_type.endswith("t5") else transformers.AutoModel

    @classmethod
    def assemble(cls, base, config, tensors, source):
        if config.num_labels != len(tensors["head.weight"]):
            raise ValueError(f"The adapter has {len(tensors['head.weight'])} labels; omit num_labels and id2label.")
        self = cls(config)
        self.encoder = base  # The first module determines self.dtype. The others stay in float32.
        self.dense = torch.nn.Sequential()
        for layer in config.pooling["dense"]:
            self.dense.append(load_linear(load_file(cached_file(config.base_model, layer["file"], **source)), "linear"))
            self.dense.append(torch.nn.Tanh() if layer["tanh"] else torch.nn.Identity())
        self.head = load_linear(tensors, "head")
        prompt = tensors.get("prompt_embeddings")
        self.register_buffer("prompt", None if prompt is None else prompt.to(base.device, base.dtype))
        self.dense.to(base.device)
        self.head.to(base.device)
        return self

    def forward(self, input_ids, attention_mask=None, token_type_ids=None, labels=None, return_dict=True,
                output_attentions=None, output_hidden_states=None):
        """Returns the logits [rows, labels] for the output of DptTokenizer, and with labels their loss."""
        if output_attentions or output_hidden_states:
            raise ValueError("The classifier returns only logits and a loss; omit output_attentions and "
                             "output_hidden_states, or call features() for the pooled hidden states.")
        logits = self.head(self.features(input_ids, attention_mask, token_type_ids))
        loss = None
        if labels is not None and self.config.thresholds:
            loss = functional.binary_cross_entropy_with_logits(logits, labels.to(logits))
        elif labels is not None:
            loss = functional.cross_entropy(logits, labels)
        output = SequenceClassifierOutput(loss=loss, logits=logits)
        return output.to_tuple() if return_dict is False else output

    def features(self, input_ids, attention_mask=None, token_type_ids=None):
        mask = torch.ones_like(input_ids) if attention_mask is None else attention_mask
        types = torch.zeros_like(input_ids) if token_type_ids is None else token_type_ids
        window = self.config.inputs["window_length"] or math.inf
        windowed = (types >= 2).any(1) | (mask.sum(1) > window)

        # Any padding on the left moves to the right.
        order = (torch.ones_like(input_ids).cumsum(1) - 1 + mask.long().argmax(1, keepdim=True)) % mask.shape[1]
        input_ids, mask, types = (x.gather(1, order) for x in (input_ids, mask, types))

        if is_capturing():  # A graph cannot depend on the number of windows. ONNX drops the assertion.
            torch._assert_async(~windowed.any(), f"A graph reads at most {window} tokens; pass that as max_length.")
            features = self.pool(input_ids, mask, types % 2).masked_fill(windowed[:, None], math.nan)
        elif token_type_ids is None and windowed.any():
            raise ValueError(f"An input has more than {window} tokens; pass the tokenizer's token_type_ids.")
        elif mask.shape[1] > window or windowed.any():
            features = torch.stack([self.pool_windows(*row) for row in zip(input_ids, mask, types)])
        else:
            features = self.pool(input_ids, mask, types)

        features = self.dense(features)
        return functional.normalize(features) if self.config.pooling["normalize"] else features

    def pool_windows(self, ids, mask, types):
        """Averages the windows of one row by their token counts."""
        present = mask.bool()
        counts = (types[present] // 2).bincount()
        pad = lambda x: torch.nn.utils.rnn.pad_sequence(x[present].split(counts.tolist()), batch_first=True)
        pooled = self.pool(pad(ids), pad(mask), pad(types % 2))
        return (counts / counts.sum()).to(pooled) @ pooled

    def pool(self, ids, mask, types):
        states = self.hidden_states(ids, mask, types).to(self.head.weight.dtype)
        padding = mask[..., None] == 0
        mode = self.config.pooling["mode"]
        if mode == "first":
            return states[:, 0]
        if mode == "last":
            return states[torch.arange(ids.shape[0]), mask.sum(1) - 1]
        if mode == "max":
            return states.masked_fill(padding, -torch.inf).amax(1)
        return states.masked_fill(padding, 0).sum(1) / mask.sum(1, keepdim=True)

    def hidden_states(self, ids, mask, types):
        """Returns the last hidden states of the tokens, without those of a prompt."""
        base = self.encoder.config
        length = 0 if self.prompt is None else len(self.prompt)
        prepend = lambda x, value: functional.pad(x, (length, 0), value=value)
        inputs = {"inputs_embeds": self.encoder.get_input_embeddings()(ids), "attention_mask": prepend(mask, 1)}
        if length:
            inputs["inputs_embeds"] = torch.cat([self.prompt.expand(ids.shape[0], -1, -1), inputs["inputs_embeds"]], 1)

        # All vectors of a prompt have the absolute position of the first token, and the type 0.
        if base.model_type == "bert":
            inputs["position_ids"] = prepend(torch.ones_like(ids).cumsum(1) - 1, 0)
        elif hasattr(self.encoder, "embeddings"):
            padding = self.encoder.embeddings.padding_idx
            counted = (ids != padding).long()
            inputs["position_ids"] = prepend(counted.cumsum(1) * counted, 1) + padding
        if base.model_type in ("bert", "roberta", "xlm-roberta"):
            inputs["token_type_ids"] = prepend(types, 0)
        return self.encoder(**inputs)[0][:, length:]

    def log_probabilities(self, inputs):
        logits = self(**inputs).logits.float()
        return functional.logsigmoid(logits) if self.config.thresholds else logits.log_softmax(1)

    def probe_losses(self, inputs, probe):
        return -self.log_probabilities(inputs)[0]

    def predict_batch(self, inputs, task, as_source):
        probabilities = self.log_probabilities(inputs).exp()
        return [classification(task["labels"], row, self.config.thresholds) for row in probabilities]
