package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

// These are ECMA-48 SGR sequences.
const (
	styleFaint  = "\x1b[2m"
	styleYellow = "\x1b[33m"
	styleRed    = "\x1b[31m"
	styleReset  = "\x1b[0m"
)

// lineHandler writes human-readable records in the form "time message: reason key=value".
type lineHandler struct {
	mu     *sync.Mutex // mu serializes writes to w.
	w      io.Writer
	level  slog.Level
	color  bool
	prefix string // prefix holds the open groups, each followed by a dot.
	attrs  string // attrs holds the preformatted attributes from WithAttrs.
}

// newLineHandler logs to w, in color if that is a terminal and NO_COLOR (no-color.org) is not set.
func newLineHandler(w io.Writer, level slog.Level) *lineHandler {
	w = Raw(w)
	color := showsOnTerminal(w) && os.Getenv("NO_COLOR") == ""
	return &lineHandler{mu: new(sync.Mutex), w: w, level: level, color: color}
}

// Enabled implements slog.Handler.
func (h *lineHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= h.level }

// WithGroup implements slog.Handler.
func (h *lineHandler) WithGroup(name string) slog.Handler {
	if name == "" {
		return h
	}
	clone := *h
	clone.prefix += name + "."
	return &clone
}

// WithAttrs implements slog.Handler.
func (h *lineHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	clone := *h
	var b strings.Builder
	for _, a := range attrs {
		h.writeAttr(&b, h.prefix, a)
	}
	clone.attrs += b.String()
	return &clone
}

// Handle implements slog.Handler.
func (h *lineHandler) Handle(_ context.Context, r slog.Record) error {
	var line, rest strings.Builder
	if !r.Time.IsZero() {
		h.write(&line, styleFaint, r.Time.Format(time.TimeOnly))
		line.WriteByte(' ')
	}

	switch {
	case r.Level >= slog.LevelError:
		h.write(&line, styleRed, "error: ")
	case r.Level >= slog.LevelWarn:
		h.write(&line, styleYellow, "warning: ")
	case r.Level < slog.LevelInfo:
		h.write(&line, styleFaint, "debug: ")
	}

	line.WriteString(printable(oneLine(r.Message)))
	remedy := ""
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "reason" && h.prefix == "" {
			line.WriteString(": " + printable(oneLine(a.Value.Resolve().String())))
		} else if a.Key == "remedy" && h.prefix == "" { // It comes last, because it may end with a command.
			remedy = "; " + printable(oneLine(a.Value.Resolve().String()))
		} else {
			h.writeAttr(&rest, h.prefix, a)
		}
		return true
	})

	text := line.String() + h.attrs + rest.String() + remedy + "\n"
	h.mu.Lock()
	defer h.mu.Unlock()
	_, err := io.WriteString(h.w, Fit(h.w, text))
	return err
}

// writeAttr writes " key=value", flattening groups.
func (h *lineHandler) writeAttr(b *strings.Builder, prefix string, a slog.Attr) {
	v := a.Value.Resolve()
	if v.Kind() == slog.KindGroup {
		if a.Key != "" {
			prefix += a.Key + "."
		}
		for _, member := range v.Group() {
			h.writeAttr(b, prefix, member)
		}
		return
	}

	if a.Equal(slog.Attr{}) {
		return
	}

	b.WriteByte(' ')
	h.write(b, styleFaint, printable(prefix+a.Key)+"=")
	b.WriteString(formatValue(v))
}

func (h *lineHandler) write(b *strings.Builder, style, text string) {
	if h.color {
		text = style + text + styleReset
	}
	b.WriteString(text)
}

// formatValue rounds numbers and durations, and quotes strings where necessary.
func formatValue(v slog.Value) string {
	switch v.Kind() {
	case slog.KindFloat64:
		return strconv.FormatFloat(v.Float64(), 'g', 5, 64)
	case slog.KindDuration:
		d := v.Duration()
		switch {
		case d >= time.Minute:
			d = d.Round(time.Second)
		case d >= time.Second:
			d = d.Round(100 * time.Millisecond)
		case d >= time.Millisecond:
			d = d.Round(time.Millisecond)
		}
		return d.String()
	case slog.KindTime:
		return v.Time().Format(time.DateTime)
	}

	text := fmt.Sprint(v.Any())
	needsQuotes := func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == '=' || !unicode.IsPrint(r) }
	if text == "" || strings.ContainsFunc(text, needsQuotes) {
		return strconv.Quote(text)
	}

	return text
}

// printable replaces control characters, so that remote peers cannot inject terminal escapes.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}

// Printable returns a writer that replaces all control characters except newlines and tabs. Use it
// for untrusted text.
func Printable(w io.Writer) io.Writer { return printableWriter{w} }

type printableWriter struct{ w io.Writer }

// Write implements io.Writer. No character may be split between two calls.
func (p printableWriter) Write(text []byte) (int, error) {
	clean := strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' || unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, string(text))
	if _, err := io.WriteString(p.w, clean); err != nil {
		return 0, err
	}
	return len(text), nil
}
