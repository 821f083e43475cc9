// Package dataset converts rows of data into source and target texts, and scores predictions.
// Package sampler selects the batches.
//
//	fsys, err := dataset.OpenDir("superglue")
//	task, err := dataset.Lookup("record")
//	split, err := dataset.Load(fsys, task, "val", dataset.DPT)
//	// Generate one prediction for each example of split.Eval.
//	metrics, err := split.Score(predictions)
//
// # Tasks
//
// A [TaskConfig] defines a task's fields, templates, labels and metrics. The eight SuperGLUE tasks
// and [Pairs] are built in; their configs are in the tasks directory. An adapter stores its task
// configs in its metadata (see [DescribedTasks]), and [Task.Source] renders a row for inference
// with the same code that [Load] uses for training.
//
// # Files
//
// A data directory or zip archive holds either the splits of one task or one subdirectory or
// archive per task. A split is a file named train, val (or validation, valid, dev) or test, with
// the extension .jsonl, .json, .ndjson, .csv, .tsv, .txt or .parquet, optionally followed by .gz
// or .zst. Hugging Face shards such as train-00000-of-00002.parquet are also supported. An
// unreadable split file is an error; it is never treated as a missing split.
//
// The same rows produce the same examples and digest in every format. Numbers and booleans are
// formatted like Python's str.
//
// SuperGLUE is accepted in its official version 2 layout and in the layout of Hugging Face's
// super_glue. Offsets count Unicode characters, as in Python.
//
// # SuperGLUE preprocessing
//
// The [Paper] template follows the DPT reference implementation at publication, [DPT] is a variant
// without task prefixes, and [T5] follows T5's super_glue_*_v102 tasks. Their quirks are preserved
// because published scores depend on them. For example, only T5 tells whether COPA asks for a cause
// or an effect. WSC also has the template [Record].
//
//   - ReCoRD: Answers and entities are deduplicated and sorted, and highlights are joined as in T5.
//     Each answer is a training example. Evaluation compares one prediction with all answers.
//   - MultiRC: HTML tags are removed. Each answer is an example, grouped by its question.
//   - WSC: Spans are corrected as in wsc.fixed. Training uses only the positive rows, with the noun
//     as the target. Evaluation scores all rows with T5's wsc_simple, whereas the DPT reference
//     implementation selects only the positive rows. If a pronoun's index is wrong, its nearest
//     occurrence is marked.
//   - No verbalizer is prepended to the source, and unlabeled examples have an empty target.
//
// # Metrics
//
// All metrics are percentages.
//
//	accuracy                 classification accuracy
//	f1_macro                 mean F1 of the classes that occur or are predicted
//	f1                       F1 of the second of two labels, or SQuAD token F1 for free text
//	f1a                      MultiRC's F1 over all answers
//	exact_match              equal texts, apart from surrounding white space
//	em                       exact match per group, or after SQuAD normalization for free text
//	rouge1, rouge2, rougeL   as in rouge_score, without stemming
//	rougeLsum                the same for texts of several sentences, which it splits
//	bleu                     corpus BLEU with sacrebleu's defaults
//
// A prediction that matches no label is incorrect. For f1a it counts as the opposite of the true
// label, as in T5's evaluation code. Rows of free text with the same input are scored as one
// example with several references.
//
// # Source files
//
//   - Defining a task: config.go, task.go, registry.go, template.go, pattern.go and limits.go.
//   - Inferring one from columns: infer.go, infer_labels.go and language.go.
//   - Finding and reading a split: open.go, zip.go, find.go, candidates.go, split_choice.go,
//     split_column.go, shards.go, file.go, split.go, reader.go and cache.go, and for inference
//     input.go.
//   - Turning rows into examples: row.go, build.go, pair.go, target.go, references.go, labels.go,
//     class_names.go and multilabel.go, and for chats conversation.go and message.go.
//   - The training set and its warnings: training.go and findings.go.
//   - Scoring: metric_table.go, metrics.go, score.go, items.go, baseline.go and report.go.
//   - The rules of single SuperGLUE tasks: superglue_*.go.
package dataset
