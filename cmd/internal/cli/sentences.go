package cli

import (
	"log/slog"
	"regexp"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/dptune/dpt/internal/format"
)

// sentences maps the messages of an ordinary run to what a terminal shows for them. Logs keep a constant
// message and its fields, which programs can filter, whereas a person reads a sentence more easily.
//
// {KEY} stands for a field, and {KEY:NOUN} for a count of that noun. An empty sentence hides the record.
var sentences = map[string]string{
	// A coordinator starts.
	"listening for workers":                 "Listening for workers on {address}.",
	"watch in a browser":                    "Dashboard: {address}",
	"serving health, readiness and metrics": "Serving health checks and metrics at {address}.",
	"waiting for workers":                   "Waiting for workers: {ready} of {want} are ready.",
	"worker joined":                         "Worker {worker} joined, with engine {engine}.",
	"generation started":                    "Training on {workers:worker} from step {after_step}.",
	"resuming job from its committed step":  "Resuming after step {step} of {of}.",
	"downloading":                           "Downloading {file}: {done} of {total}.",

	// A replica starts.
	"listening for replicas": "Replica {replica} of {replicas} is listening for the others on {address}.",
	"this replica leads":     "This replica is now the leader.",

	// A job trains.
	"job":               "Training {model} with {method}: {parameters:parameter}, {examples:example}, {steps:step}.",
	"step":              "Step {step} of {of}: loss {loss}, {tokens_per_s} tokens/s.",
	"evaluation":        "Evaluation at step {step}: {metrics}.",
	"evaluating":        "Evaluating step {step}: {examples} of {of} examples.",
	"job stopped early": "Stopped early at step {step} of {of}. The best was step {best}.",
	"worker left":       "Worker {worker} left: {reason}.",
	"replica returned":  "Replica {id} is back after {after}.",

	// A job ends.
	"generation started to evaluate the whole split": "Evaluating the whole split on {workers:worker}.",

	// A sweep proceeds.
	"run finished": "Finished run {done} of {of} ({run}): {score} at step {best_step}.",

	// A worker starts.
	"joined the coordinator; waiting for its job to start": "Waiting for the job at {coordinator} to start.",
	"downloading the model from the coordinator":           "Downloading the model from the coordinator into {into}.",
	"downloading the model":                                "Downloading {file}: {downloaded} of {of}.",
	"backbone loaded":                                      "Loaded {model} on engine {engine}.",
	"joined the coordinator":                               "Joined the coordinator at {coordinator}.",

	// A worker trains.
	"training": "Step {step} of {of}: {compute} to compute, {allreduce} to all-reduce.",
	"generation ended because a worker left it": "Another worker left. Training continues without it.",

	// Another line says the same, or only an operator needs the record.
	"job length":                     "",
	"training data":                  "",
	"training resumed":               "",
	"model downloaded":               "",
	"derived the CA from the secret": "",
	"join token created":             "",
	"certificate issued":             "",
	"received a worker certificate":  "",
	"replica joined the cluster":     "",
}

// minorProblemsMessage is the record of dataset.Findings.Flush. It has a field for each problem that
// the data has, so its sentence joins the matching minorProblems.
const minorProblemsMessage = "a few rows have a minor problem"

var minorProblems = map[string]string{
	"also_in_training":   "{also_in_training:evaluation example} whose input is also in the training split",
	"empty_inputs":       "{empty_inputs:example} without input text",
	"empty_targets":      "{empty_targets:example} with an empty target",
	"skipped_headers":    "{skipped_headers:skipped row} repeating the header",
	"skipped_unlabeled":  "{skipped_unlabeled:skipped row} without a label",
	"truncated":          "{truncated:truncated example}",
	"unknown_labels":     "{unknown_labels:example} with an unknown label",
	"unknown_tokens":     "{unknown_tokens:example} with unknown tokens",
	"unwritable_targets": "{unwritable_targets:example} whose target the model cannot generate",
}

// templateOf returns the template of a record's sentence, and reports whether there is one.
func templateOf(message string, fields []slog.Attr) (template string, ok bool) {
	if message != minorProblemsMessage {
		template, ok = sentences[message]
		return template, ok
	}

	var problems []string
	for _, field := range fields {
		problem, known := minorProblems[field.Key]
		if !known {
			return "", false
		}
		problems = append(problems, problem)
	}
	return "The data has " + english.OxfordWordSeries(problems, "and") + ".", true
}

var placeholder = regexp.MustCompile(`\{[\w: ]+\}`)

// sentenceOf returns the sentence for a record, and reports whether there is one that its fields fill.
func sentenceOf(message string, fields []slog.Attr) (sentence string, ok bool) {
	template, ok := templateOf(message, fields)
	sentence = placeholder.ReplaceAllStringFunc(template, func(name string) string {
		key, noun, isCount := strings.Cut(strings.Trim(name, "{}"), ":")
		for _, field := range fields {
			switch {
			case field.Key != key:
			case isCount && field.Value.Kind() == slog.KindInt64:
				return format.Count(field.Value.Int64(), noun)
			default:
				return formatValue(field.Value)
			}
		}
		ok = false
		return name
	})
	return sentence, ok
}

// Describe turns a log record into a sentence, in the form "message: reason (key value); remedy".
func Describe(message string, fields []slog.Attr) string {
	var details []string
	var remedy string // It comes last, because it may end with a command.
	for _, field := range fields {
		switch field.Key {
		case "reason":
			message += ": " + formatValue(field.Value)
		case "remedy":
			remedy = "; " + formatValue(field.Value)
		default:
			details = append(details, strings.ReplaceAll(field.Key, "_", " ")+" "+formatValue(field.Value))
		}
	}

	if len(details) > 0 {
		message += " (" + strings.Join(details, ", ") + ")"
	}
	return message + remedy
}
