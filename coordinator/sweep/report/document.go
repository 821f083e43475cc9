package report

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/internal/format"
)

// document is a report, which is written as Markdown and as a page of HTML.
type document struct {
	Title    string
	Intro    string
	Sections []section
}

// section is a part of a document under its own heading.
type section struct {
	Title   string
	Text    string
	Table   *Table
	Notes   []string // Notes follow the table.
	Figures []drawn
	Long    bool // Long sections appear only in HTML.
	Folded  bool // Folded sections are closed in HTML until the reader opens them.
	printed bool // printed tables also appear in the terminal.
}

// drawn is a rendered figure.
type drawn struct {
	figure
	picture
}

// Table has leading text columns followed by numeric columns.
type Table struct {
	Head   []string
	Texts  int // Texts is the number of text columns.
	Groups []group
	// HasScores is set if a narrow page must show every column, so that it wraps each row.
	HasScores bool
}

// group is a set of rows with an optional heading.
type group struct {
	Name string
	Rows [][]string
}

// Numeric reports whether a column is numeric.
func (t *Table) Numeric(column int) bool { return column >= t.Texts }

// Wins reports whether a cell has the score of a winner.
func (t *Table) Wins(column int, cell string) bool {
	return t.Numeric(column) && strings.HasSuffix(cell, winnerMark)
}

// Parts divides a score where a narrow page may break its line.
func (t *Table) Parts(cell string) []string { return scorePart.FindAllString(cell, -1) }

var scorePart = regexp.MustCompile(`[[(]?[^[(]+`)

// deleteColumns removes the columns in [from, to).
func (t *Table) deleteColumns(from, to int) {
	t.Head = slices.Delete(t.Head, from, to)
	for _, g := range t.Groups {
		for i, r := range g.Rows {
			g.Rows[i] = slices.Delete(r, from, to)
		}
	}
}

// text returns the table for a terminal. The name of each group heads its first column.
func (t *Table) text() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, g := range t.Groups {
		fmt.Fprintln(w, g.Name+"\t"+strings.Join(t.Head[1:], "\t"))
		for _, r := range g.Rows {
			fmt.Fprintln(w, "  "+strings.Join(r, "\t"))
		}
	}
	_ = w.Flush() // A strings.Builder does not fail.
	return b.String()
}

// markdown is the table in Markdown.
func (t *Table) markdown() string {
	var b strings.Builder
	line := func(cells []string) {
		for _, c := range cells {
			fmt.Fprintf(&b, "| %s ", c)
		}
		b.WriteString("|\n")
	}

	line(escapeAll(t.Head, format.Markdown))
	rule := make([]string, len(t.Head))
	for i := range rule {
		rule[i] = "---"
		if t.Numeric(i) {
			rule[i] = "---:"
		}
	}

	line(rule)
	for _, g := range t.Groups {
		if g.Name != "" {
			cells := make([]string, len(t.Head))
			cells[0] = "**" + format.Markdown(g.Name) + "**"
			line(cells)
		}
		for _, r := range g.Rows {
			line(escapeAll(r, format.Markdown))
		}
	}

	return b.String()
}

func escapeAll(cells []string, escape func(string) string) (escaped []string) {
	for _, c := range cells {
		escaped = append(escaped, escape(c))
	}
	return escaped
}

// latexText escapes text for LaTeX. A bracket or an asterisk that starts a row would modify the
// preceding line break, and two hyphens or quotes would form a ligature.
var latexText = strings.NewReplacer(
	`\`, `\textbackslash{}`, "{", `\{`, "}", `\}`, "$", `\$`, "&", `\&`, "#", `\#`, "%", `\%`, "_", `\_`,
	"^", `\textasciicircum{}`, "~", `\textasciitilde{}`, "<", `\textless{}`, ">", `\textgreater{}`, "|", `\textbar{}`,
	"[", "{[}", "]", "{]}", "*", "{*}", "--", "-{}-{}", "`", `\textasciigrave{}`, `"`, `\texttt{"}`,
	"\n", " ", "\r", " ", "±", `$\pm$`, untrainedMark, `$^\dagger$`, absent, "--", "…", `\dots{}`,
	choseMark, `$^\ddagger$`, winnerMark, `$^\star$`,
).Replace

// latex is the table as a tabular environment, for \input.
func (t *Table) latex() []byte {
	var b bytes.Buffer
	line := func(cells []string) { fmt.Fprintf(&b, "%s \\\\\n", strings.Join(escapeAll(cells, latexText), " & ")) }

	b.WriteString("% This table needs \\usepackage{booktabs}. A dagger marks the score of an untrained adapter,\n" +
		"% a double dagger rows that also chose the states, and a star a winner. Brackets hold 95% intervals.\n")
	fmt.Fprintf(&b, "\\begin{tabular}{%s%s}\n", strings.Repeat("l", t.Texts), strings.Repeat("r", len(t.Head)-t.Texts))
	b.WriteString("\\toprule\n")
	line(t.Head)
	for _, g := range t.Groups {
		fmt.Fprintf(&b, "\\midrule\n\\multicolumn{%d}{l}{\\emph{%s}} \\\\\n", len(t.Head), latexText(g.Name))
		for _, r := range g.Rows {
			line(r)
		}
	}
	b.WriteString("\\bottomrule\n\\end{tabular}\n")
	return b.Bytes()
}

// markdown is the document in Markdown, with the figures in files beside it.
func (d *document) markdown() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# %s\n\n%s\n", d.Title, format.Markdown(d.Intro))
	for _, s := range d.Sections {
		if s.Long {
			continue
		}

		fmt.Fprintf(&b, "\n## %s\n", s.Title)
		if s.Text != "" {
			fmt.Fprintf(&b, "\n%s\n", format.Markdown(s.Text))
		}
		if s.Table != nil {
			fmt.Fprintf(&b, "\n%s", s.Table.markdown())
		}

		for _, note := range s.Notes {
			fmt.Fprintf(&b, "\n%s\n", format.Markdown(note))
		}
		for _, f := range s.Figures {
			fmt.Fprintf(&b, "\n![%s](%s.svg)\n\n%[1]s\n", format.Markdown(f.caption), f.name)
		}
	}

	return b.Bytes()
}

//go:embed page.html
var pageText string

var page = template.Must(template.New("report").Parse(pageText))

// html renders the document as a self-contained page.
func (d *document) html() ([]byte, error) {
	var b bytes.Buffer
	if err := page.Execute(&b, d); err != nil {
		return nil, fmt.Errorf("report as HTML: %w", err)
	}
	return b.Bytes(), nil
}

// Caption returns the figure's caption.
func (d drawn) Caption() string { return d.caption }

// pageColors maps the background, text and grid colors to CSS system colors.
var pageColors = strings.NewReplacer("#FFFFFF", "Canvas", "#000000", "CanvasText",
	"#E1E1E1", "color-mix(in srgb, CanvasText 12%, Canvas)")

// ForPage converts an SVG file to an inline element that follows the page's color scheme.
func ForPage(svg []byte) string {
	_, element, _ := strings.Cut(string(svg), "<svg ")
	return `<svg style="color-scheme: light dark; fill: CanvasText" ` + pageColors.Replace(element)
}

// SVG returns the figure as an inline element.
func (d drawn) SVG() template.HTML { return template.HTML(ForPage(d.svg)) } // The text is already escaped.
