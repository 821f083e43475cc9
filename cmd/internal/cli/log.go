package cli

import (
	"context"
	"io"
	"log/slog"
	"os"
	"time"

	"golang.org/x/term"
)

const (
	formatLines = "lines"
	formatText  = "text"
	formatJSON  = "json"
)

// Log holds the logging flags. Start from [DefaultLog].
type Log struct {
	Format string // Format is "lines", "text" or "json". If empty, For chooses it.
	Level  string // Level is "debug", "info", "warn" or "error".
	Quiet  bool   // Quiet suppresses progress and informational records.
}

// DefaultLog logs at the info level.
func DefaultLog() Log { return Log{Level: "info"} }

// Bind adds --log-format, --log-level and --quiet to the group.
func (l *Log) Bind(g *Group) {
	g.cmd.log = l
	g.Choice(&l.Format, "log-format", "set the log format: lines is human-readable; text and json are structured "+
		"and give durations in seconds", formatLines, formatText, formatJSON).
		DefaultText("lines on a terminal, else text")
	g.Choice(&l.Level, "log-level", "set the minimum log `LEVEL`: debug, info, warn or error",
		"debug", "info", "warn", "error")
	g.Bool(&l.Quiet, "quiet", "log warnings and errors only, and show no progress")
}

// IsTerminal reports whether w is a terminal that supports cursor movement.
func IsTerminal(w io.Writer) bool {
	f, ok := Raw(w).(File)
	return ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb"
}

// For returns l with an unset format resolved for w.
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

// JSON reports whether the format is JSON.
func (l Log) JSON() bool { return l.Format == formatJSON }

// HumanReadable reports whether the format is "lines".
func (l Log) HumanReadable() bool { return l.Format == formatLines }

// Logger returns the logger that writes to w.
func (l Log) Logger(w io.Writer) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.Level)); err != nil {
		level = slog.LevelInfo
	}
	if l.Quiet {
		level = max(level, slog.LevelWarn)
	}

	options := &slog.HandlerOptions{Level: level, ReplaceAttr: durationAsSeconds}
	switch l.For(w).Format {
	case formatLines:
		return slog.New(newLineHandler(w, level))
	case formatJSON:
		return slog.New(slog.NewJSONHandler(w, options))
	}

	return slog.New(slog.NewTextHandler(w, options))
}

// durationAsSeconds logs durations as numbers of seconds, which are easier to parse.
func durationAsSeconds(_ []string, a slog.Attr) slog.Attr {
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
