package report

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"strconv"
	"strings"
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
	Table   *table
	Figures []drawn
	Long    bool // for the page alone
}

// drawn is a figure with its picture.
type drawn struct {
	figure
	picture
}

// table is a table of texts. Columns are numbers, but for the first ones.
type table struct {
	Head   []string
	Texts  int // the first columns, which are no numbers
	Scores int // the first column of scores, of which the page marks the best; 0 for none
	Groups []group
}

// group is some rows of a table under a name; "" is none.
type group struct {
	Name string
	Rows [][]string
}

// Numeric reports whether a column is one of numbers.
func (t *table) Numeric(column int) bool { return column >= t.Texts }

// Best reports whether a cell of a group is the best score in its column.
func (t *table) Best(g group, column int, cell string) bool {
	if t.Scores == 0 || column < t.Scores || len(g.Rows) < 2 {
		return false
	}
	score, err := leadingNumber(cell)
	for _, r := range g.Rows {
		if other, none := leadingNumber(r[column]); none == nil && other > score {
			return false
		}
	}
	return err == nil
}

// leadingNumber is the number at the beginning of a cell: some have a remark after it.
func leadingNumber(cell string) (float64, error) {
	number, _, _ := strings.Cut(cell, " ")
	return strconv.ParseFloat(number, 64)
}

// markdown is the table in Markdown.
func (t *table) markdown() string {
	var b strings.Builder
	line := func(cells []string) {
		for _, c := range cells {
			fmt.Fprintf(&b, "| %s ", strings.ReplaceAll(c, "|", `\|`))
		}
		b.WriteString("|\n")
	}
	line(t.Head)
	rule := make([]string, len(t.Head))
	for i := range rule {
		if rule[i] = "---"; t.Numeric(i) {
			rule[i] = "---:"
		}
	}
	line(rule)
	for _, g := range t.Groups {
		if g.Name != "" {
			cells := make([]string, len(t.Head))
			cells[0] = "**" + g.Name + "**"
			line(cells)
		}
		for _, r := range g.Rows {
			line(r)
		}
	}
	return b.String()
}

// markdown is the document in Markdown, with the figures in files beside it.
func (d *document) markdown() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# %s\n\n%s\n", d.Title, d.Intro)
	for _, s := range d.Sections {
		if s.Long {
			continue
		}
		fmt.Fprintf(&b, "\n## %s\n", s.Title)
		if s.Text != "" {
			fmt.Fprintf(&b, "\n%s\n", s.Text)
		}
		if s.Table != nil {
			fmt.Fprintf(&b, "\n%s", s.Table.markdown())
		}
		for _, f := range s.Figures {
			fmt.Fprintf(&b, "\n![%s](%s.svg)\n\n%s\n", f.caption, f.name, f.caption)
		}
	}
	return b.Bytes()
}

//go:embed page.html
var pageText string

var page = template.Must(template.New("report").Parse(pageText))

// html is the document as a page that needs no other file.
func (d *document) html() ([]byte, error) {
	var b bytes.Buffer
	if err := page.Execute(&b, d); err != nil {
		return nil, fmt.Errorf("report as HTML: %w", err)
	}
	return b.Bytes(), nil
}

// Caption is the figure's, for the page.
func (d drawn) Caption() string { return d.caption }

// pageColors are the colours of a page, be it light or dark, for those of paper, ink and grid.
var pageColors = strings.NewReplacer("#FFFFFF", "Canvas", "#000000", "CanvasText",
	"#E1E1E1", "color-mix(in srgb, CanvasText 12%, Canvas)")

// ForPage is the SVG file of a figure as an element for pages, light or dark as they are.
func ForPage(svg []byte) string {
	_, element, _ := strings.Cut(string(svg), "<svg ")
	return `<svg style="color-scheme: light dark; fill: CanvasText" ` + pageColors.Replace(element)
}

// SVG is the picture as an element of a page.
func (d drawn) SVG() template.HTML { return template.HTML(ForPage(d.svg)) } // its texts are escaped
