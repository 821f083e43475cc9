package cli

import (
	"context"
	"io"
	"log/slog"
	"os"
	"time"

	"golang.org/x/term"
)

// Formats of log lines.
const (
	formatLines = "lines" // for people
	formatText  = "text"  // key=value
	formatJSON  = "json"
)

// Log configures how a program logs. The zero value is not ready: start from [DefaultLog].
type Log struct {
	Format string // "lines", "text" or "json"; "" is lines on a terminal, else text
	Level  string // "debug", "info", "warn" or "error"
	Quiet  bool   // warnings and errors only, and no progress
}

// DefaultLog logs from level info.
func DefaultLog() Log { return Log{Level: "info"} }

// Bind adds --log-format, --log-level and --quiet to the group.
func (l *Log) Bind(g *Group) {
	g.Choice(&l.Format, "log-format", "format of log lines on standard error: lines are for people, text and json for "+
		"machines, with durations in seconds", formatLines, formatText, formatJSON).
		DefaultText("lines on a terminal, else text")
	g.Choice(&l.Level, "log-level", "least severe `LEVEL` to log, one of debug, info, warn and error",
		"debug", "info", "warn", "error")
	g.Bool(&l.Quiet, "quiet", "log warnings and errors only, and show no progress")
}

// IsTerminal reports whether w is a terminal that can draw a line again.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb"
}

// For chooses the format for w, if it is not chosen yet.
func (l Log) For(w io.Writer) Log {
	switch {
	case l.Format != "":
	case IsTerminal(w):
		l.Format = formatLines
	default:
		l.Format = formatText
	}
	return l
}

// JSON reports whether a program's output is for machines.
func (l Log) JSON() bool { return l.Format == formatJSON }

// ForPeople reports whether people read the log.
func (l Log) ForPeople() bool { return l.Format == formatLines }

// Logger returns the logger that writes to w.
func (l Log) Logger(w io.Writer) *slog.Logger {
	var level slog.Level
	// Level holds one of the four names; UnmarshalText knows them all.
	if err := level.UnmarshalText([]byte(l.Level)); err != nil {
		level = slog.LevelInfo
	}
	if l.Quiet {
		level = max(level, slog.LevelWarn)
	}
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: typedAttr}
	switch l.For(w).Format {
	case formatLines:
		return slog.New(newLineHandler(w, level))
	case formatJSON:
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// typedAttr makes a number of seconds of a duration: a program reads 1.5 more easily than 1.5s or
// nanoseconds.
func typedAttr(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindDuration {
		a.Value = slog.Float64Value(a.Value.Duration().Round(time.Microsecond).Seconds())
	}
	return a
}

// WarningsOnly returns a logger that drops records below the warning level.
func WarningsOnly(l *slog.Logger) *slog.Logger { return slog.New(warningsOnly{l.Handler()}) }

type warningsOnly struct{ slog.Handler }

func (w warningsOnly) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && w.Handler.Enabled(ctx, l)
}

func (w warningsOnly) WithAttrs(as []slog.Attr) slog.Handler {
	return warningsOnly{w.Handler.WithAttrs(as)}
}

func (w warningsOnly) WithGroup(name string) slog.Handler {
	return warningsOnly{w.Handler.WithGroup(name)}
}
