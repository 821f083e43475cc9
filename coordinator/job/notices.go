package job

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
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
