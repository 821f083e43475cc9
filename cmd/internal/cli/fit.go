package cli

import (
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

var (
	// trailingCommand matches a command that is indented, or that ends a line after a colon or "with".
	// The path of its program is quoted if it has a space.
	trailingCommand = regexp.MustCompile(`(^ +|: | with )` +
		`(\S*\bdpt(-coord|-worker)?|'[^']*/dpt(-coord|-worker)?'|chmod) [^;]*$`)
	// proseWord and shellWord match a word with the spaces before it.
	proseWord = regexp.MustCompile(` *[^ ]+`)
	shellWord = regexp.MustCompile(` *('[^']*'|\\.|[^ ])+`)
	styleCode = regexp.MustCompile("\x1b\\[[0-9]+m")
)

// Fit wraps the lines of text at 100 columns if w is a terminal. A command starts a line and is
// continued with backslashes, so that it can be pasted.
func Fit(w io.Writer, text string) string {
	if !showsOnTerminal(w) {
		return text
	}

	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if columnsOf(line) > maxWidth {
			lines[i] = fitLine(line)
		}
	}
	return strings.Join(lines, "\n")
}

func fitLine(line string) string {
	match := trailingCommand.FindStringSubmatchIndex(line)
	if match == nil {
		return fill(proseWord, line, "")
	}

	start := match[4]
	prose := strings.TrimRight(line[:start], " ")
	if prose == "" {
		return fill(shellWord, line, ` \`)
	}
	return fill(proseWord, prose, "") + "\n" + fill(shellWord, "    "+line[start:], ` \`)
}

// fill distributes the words of text over lines, and ends all but the last with continuation.
func fill(word *regexp.Regexp, text, continuation string) string {
	var done, line string
	for _, next := range word.FindAllString(text, -1) {
		if line != "" && columnsOf(line+next+continuation) > maxWidth {
			done += line + continuation + "\n"
			line = "    "
			next = strings.TrimLeft(next, " ")
		}
		line += next
	}
	return done + line
}

func columnsOf(text string) int { return utf8.RuneCountInString(styleCode.ReplaceAllString(text, "")) }

// showsOnTerminal is like IsTerminal, but includes writers that print above a progress bar.
func showsOnTerminal(w io.Writer) bool {
	terminal, ok := Raw(w).(interface{ IsTerminal() bool })
	return IsTerminal(w) || ok && terminal.IsTerminal()
}
