package job

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/model/adapter"
)

// LogRecord is a record that a job logged while it was loaded.
type LogRecord struct {
	Level   slog.Level  `json:"level"`
	Message string      `json:"message"`
	Attrs   [][2]string `json:"attrs,omitempty"` // Attrs holds pairs of a key and a value.
}

// Fields returns the record's attributes.
func (r LogRecord) Fields() []slog.Attr {
	var fields []slog.Attr
	for _, attr := range r.Attrs {
		fields = append(fields, slog.String(attr[0], attr[1]))
	}
	return fields
}

// Log writes the record to logger.
func (r LogRecord) Log(ctx context.Context, logger *slog.Logger) {
	logger.LogAttrs(ctx, r.Level, r.Message, r.Fields()...)
}

// String returns the record as one line, without its level.
func (r LogRecord) String() string {
	text := r.Message
	for _, attr := range r.Attrs {
		text += " " + attr[0] + "=" + attr[1]
	}
	return text
}

// ParseNotices decodes the JSON of [Job.Notices]. It returns nil if that is empty or invalid.
func ParseNotices(encoded []byte) []LogRecord {
	var notices []LogRecord
	if json.Unmarshal(encoded, &notices) != nil {
		return nil
	}
	return notices
}

// unwritableMessage starts the warning about such targets. Runs store it, so it must not change.
const unwritableMessage = "the tokenizer cannot write some targets"

// Unwritable describes the parts of a job's targets that no output can have.
type Unwritable struct {
	Characters string // Characters lists the most frequent ones, with spaces between them.
	Share      string // Share is that of the checked targets, as in "38%".
	Advice     string // Advice may be empty.
	IsFrequent bool   // IsFrequent is set if the share is large enough to explain a low score.
}

// FindUnwritable returns the first such warning among a job's notices, or nil.
func FindUnwritable(notices []LogRecord) *Unwritable {
	for _, n := range notices {
		advice, found := strings.CutPrefix(n.Message, unwritableMessage)
		if !found {
			continue
		}
		attrs := map[string]string{}
		for _, attr := range n.Attrs {
			attrs[attr[0]] = attr[1]
		}
		const frequentPercent = 25
		percent, _ := strconv.ParseFloat(strings.TrimSuffix(attrs["share"], "%"), 64)
		return &Unwritable{
			Characters: attrs["characters"], Share: attrs["share"], Advice: strings.TrimPrefix(advice, "; "),
			IsFrequent: percent >= frequentPercent,
		}
	}
	return nil
}

// String returns a clause such as "the tokenizer cannot write part of 38% of the targets: < {".
func (u *Unwritable) String() string {
	return "the tokenizer cannot write part of " + u.Share + " of the targets: " + u.Characters
}

// Limitations returns the facts of a model card that follow from a job's notices. A user of the result
// has not seen its log.
func Limitations(notices []LogRecord) []adapter.Fact {
	u := FindUnwritable(notices)
	if u == nil {
		return nil
	}
	return []adapter.Fact{{Name: "limitation", Value: u.String() + " (outputs have <unk> there, or omit it)"}}
}

// publicTextKeys lists the text attributes that a notice keeps. Any other may quote the job's
// data, and job.json is often shared with people who may not read that.
var publicTextKeys = []string{"task", "split", "column", "metrics", "characters", "share", "epochs"}

// isPublic reports whether a notice keeps an attribute.
func isPublic(attr slog.Attr) bool {
	kind := attr.Value.Kind()
	return kind == slog.KindInt64 || kind == slog.KindBool || slices.Contains(publicTextKeys, attr.Key)
}

// recordingHandler collects the records of one goroutine, with their public attributes.
type recordingHandler struct {
	records *[]LogRecord
	attrs   []slog.Attr
}

func (recordingHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h recordingHandler) WithGroup(string) slog.Handler          { return h }

func (h recordingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.attrs = slices.Concat(h.attrs, attrs)
	return h
}

func (h recordingHandler) Handle(_ context.Context, r slog.Record) error {
	record := LogRecord{Level: r.Level, Message: r.Message}
	for _, attr := range slices.Concat(h.attrs, slices.Collect(r.Attrs)) {
		if attr.Key == "" || !isPublic(attr) {
			continue
		}
		record.Attrs = append(record.Attrs, [2]string{attr.Key, attr.Value.String()})
	}
	*h.records = append(*h.records, record)
	return nil
}
