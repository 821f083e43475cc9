package jinja

import (
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/pystr"
)

type tokenKind int

const (
	endOfTemplate tokenKind = iota
	textToken
	beginOutput
	beginStatement
	endOfTag
	nameToken
	numberToken
	stringToken
	operatorToken
)

type token struct {
	kind tokenKind
	text string
	line int
}

var (
	tagStart = regexp.MustCompile(`\{[{%#][-+]?`)
	rawStart = regexp.MustCompile(`^\s*raw\s*(-?)%\}`)
	rawEnd   = regexp.MustCompile(`(\{%[-+]?)\s*endraw\s*([-+]?)%\}`)

	namePattern     = regexp.MustCompile(`^[\pL_][\pL\d_]*`)
	numberPattern   = regexp.MustCompile(`^\d+(_\d+)*(\.\d+)?([eE][-+]?\d+)?`)
	stringPattern   = regexp.MustCompile(`(?s)^("([^"\\]|\\.)*"|'([^'\\]|\\.)*')`)
	operatorPattern = regexp.MustCompile(`^(//|\*\*|[=!<>]=|[-+*/%~\[\](){}<>=.:|,])`)
)

// scanner splits a template into tokens, and applies white space control.
type scanner struct {
	rest        string
	line        int
	atLineStart bool
	tokens      []token
}

func scan(source string) []token {
	source = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(source)
	s := &scanner{rest: strings.TrimSuffix(source, "\n"), line: 1, atLineStart: true}
	for {
		at := tagStart.FindStringIndex(s.rest)
		if at == nil {
			s.emit(textToken, s.rest)
			s.emit(endOfTemplate, "")
			return s.tokens
		}

		opener := s.rest[at[0]:at[1]]
		s.textBefore(at[0], opener)
		s.take(len(opener))
		s.tag(opener[1])
	}
}

func (s *scanner) emit(kind tokenKind, text string) {
	s.tokens = append(s.tokens, token{kind, text, s.line})
}

func (s *scanner) take(n int) string {
	taken := s.rest[:n]
	s.rest = s.rest[n:]
	s.line += strings.Count(taken, "\n")
	if n > 0 {
		s.atLineStart = taken[n-1] == '\n'
	}
	return taken
}

func (s *scanner) skipSpace() { s.take(len(s.rest) - len(strings.TrimLeftFunc(s.rest, pystr.IsSpace))) }

// textBefore emits the n bytes that precede a tag.
func (s *scanner) textBefore(n int, opener string) {
	startsLine := s.atLineStart
	text := s.take(n)
	lastLine := strings.LastIndexByte(text, '\n') + 1
	isIndented := (lastLine > 0 || startsLine) && strings.TrimFunc(text[lastLine:], pystr.IsSpace) == ""

	switch {
	case strings.HasSuffix(opener, "-"):
		text = strings.TrimRightFunc(text, pystr.IsSpace)
	case isIndented && (opener == "{%" || opener == "{#"):
		text = text[:lastLine]
	}
	s.emit(textToken, text)
}

// afterBlock removes the white space after a statement or a comment that ends with the given sign.
func (s *scanner) afterBlock(sign string) {
	switch {
	case sign == "-":
		s.skipSpace()
	case sign != "+" && strings.HasPrefix(s.rest, "\n"):
		s.take(1)
	}
}

// tag scans the rest of a tag whose second byte is kind.
func (s *scanner) tag(kind byte) {
	switch {
	case kind == '#':
		end := strings.Index(s.rest, "#}")
		if end < 0 {
			fail("line %d: a comment is not closed", s.line)
		}
		comment := s.take(end + 2)
		s.afterBlock(comment[max(end-1, 0):end])
	case kind == '{':
		s.emit(beginOutput, "{{")
		if s.expression("}}") == "-" {
			s.skipSpace()
		}
	case rawStart.MatchString(s.rest):
		s.raw()
	default:
		s.emit(beginStatement, "{%")
		s.afterBlock(s.expression("%}"))
	}
}

func (s *scanner) raw() {
	start := rawStart.FindStringSubmatch(s.rest)
	s.take(len(start[0]))
	if start[1] == "-" {
		s.skipSpace()
	}

	at := rawEnd.FindStringSubmatchIndex(s.rest)
	if at == nil {
		fail("line %d: raw is not closed", s.line)
	}
	sign := s.rest[at[4]:at[5]]
	s.textBefore(at[0], s.rest[at[2]:at[3]])
	s.take(at[1] - at[0])
	s.afterBlock(sign)
}

// expression scans tokens up to the closer of a tag, and returns the sign before it, if any.
func (s *scanner) expression(closer string) (sign string) {
	open := 0 // open counts the brackets that are not closed yet.
	for {
		s.skipSpace()
		for _, sign := range []string{"", "-", "+"} {
			if open == 0 && strings.HasPrefix(s.rest, sign+closer) {
				s.take(len(sign + closer))
				s.emit(endOfTag, closer)
				return sign
			}
		}

		switch s.token() {
		case "(", "[", "{":
			open++
		case ")", "]", "}":
			open--
		}
	}
}

// token emits the next token of an expression and returns its source.
func (s *scanner) token() string {
	for i, pattern := range []*regexp.Regexp{namePattern, numberPattern, stringPattern, operatorPattern} {
		if at := pattern.FindStringIndex(s.rest); at != nil {
			source := s.take(at[1])
			s.emit(nameToken+tokenKind(i), source)
			return source
		}
	}
	fail("line %d: found %.10q, want an expression or the end of the tag", s.line, s.rest)
	return ""
}

// unquote returns the value of a string literal. As in Python, an unknown escape is kept.
func unquote(literal string) string {
	var out strings.Builder
	rest := literal[1 : len(literal)-1]
	for {
		before, after, found := strings.Cut(rest, `\`)
		out.WriteString(before)
		if !found {
			return out.String()
		}

		r, _, tail, err := strconv.UnquoteChar(rest[len(before):], 0)
		switch {
		case err == nil:
			out.WriteRune(r)
			rest = tail
		case after[0] == '\n':
			rest = after[1:]
		case after[0] == '"' || after[0] == '\'':
			out.WriteByte(after[0])
			rest = after[1:]
		case after[0] >= utf8.RuneSelf || strings.ContainsRune("01234567xuUN", rune(after[0])):
			fail("the escape sequence %.6q is not supported", rest[len(before):])
		default:
			out.WriteByte('\\')
			rest = after
		}
	}
}
