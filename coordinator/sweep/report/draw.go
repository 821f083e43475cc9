package report

import (
	"bytes"
	"cmp"
	"fmt"
	"html"
	"image/color"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	"codeberg.org/go-pdf/fpdf"
	"golang.org/x/image/font/sfnt"
	"golang.org/x/image/math/fixed"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgimg"
	"gonum.org/v1/plot/vg/vgpdf"
	"gonum.org/v1/plot/vg/vgsvg"
)

// palette is the colorblind-safe Okabe-Ito palette, indexed like adapter.Methods. Per-layer prompts
// get the color after those.
var palette = []color.RGBA{
	{0, 0, 0, 255},
	{230, 159, 0, 255},
	{0, 158, 115, 255},
	{0, 114, 178, 255},
	{204, 121, 167, 255},
	{86, 180, 233, 255},
	{213, 94, 0, 255},
	{136, 34, 85, 255},
	{153, 153, 51, 255},
	baselineColor: {128, 128, 128, 255},
}

// baselineColor is the index of gray in palette.
const baselineColor = 9

const (
	panelWidth   = 9 * vg.Centimeter
	panelHeight  = 7.5 * vg.Centimeter
	legendHeight = 0.5 * vg.Centimeter // This is the height of one legend row.
	margin       = vg.Centimeter / 4
	dotsPerInch  = 150
)

func init() {
	plot.DefaultFont.Variant = "Sans"
	plotter.DefaultFont.Variant = "Sans"
	// A report depends only on its runs. Package vgpdf offers no way to set these for one file.
	fpdf.SetDefaultCreationDate(time.Unix(0, 0).UTC())
	fpdf.SetDefaultModificationDate(time.Unix(0, 0).UTC())
}

// picture is a drawn figure.
type picture struct{ svg, pdf, png []byte }

// draw draws the figure as SVG, PDF and PNG.
func (f figure) draw() (p picture, err error) {
	// plot.Align needs a rectangular grid, so pad short rows with nil.
	width := 0
	for _, line := range f.panels {
		width = max(width, len(line))
	}

	if width == 0 {
		return p, fmt.Errorf("figure %s: no panels", f.name)
	}

	plots := make([][]*plot.Plot, len(f.panels))
	var key legend
	for i, line := range f.panels {
		plots[i] = make([]*plot.Plot, width)
		for j, p := range line {
			plots[i][j], err = p.plot(&key)
			if err != nil {
				return picture{}, fmt.Errorf("figure %s, %s: %w", f.name, p.title, err)
			}
		}
	}

	w := panelWidth * max(1.5, vg.Length(width))
	key.addWarnings(f)
	lines := key.lines(w - 2*margin)
	head := legendHeight*vg.Length(len(lines)) + margin
	h := panelHeight*vg.Length(len(f.panels)) + head

	// Draw the same plots on each canvas.
	svg := vgsvg.New(w, h)
	pdf := pdfCanvas{vgpdf.New(w, h)}
	png := vgimg.PngCanvas{Canvas: vgimg.NewWith(vgimg.UseWH(w, h), vgimg.UseDPI(dotsPerInch))}
	for _, out := range []struct {
		canvas vg.CanvasSizer
		from   io.WriterTo
		to     *[]byte
	}{{svg, svg, &p.svg}, {pdf, pdf, &p.pdf}, {png, png, &p.png}} {
		canvas := draw.New(out.canvas)
		canvas.SetColor(color.White)
		canvas.Fill(canvas.Rectangle.Path())

		tiles := draw.Tiles{
			Rows:      len(plots),
			Cols:      width,
			PadX:      vg.Centimeter / 2,
			PadY:      vg.Centimeter / 2,
			PadTop:    margin,
			PadRight:  margin,
			PadBottom: margin,
			PadLeft:   margin,
		}

		for i, line := range lines {
			line.draw(draw.Crop(canvas, margin, -margin, 0, -margin-legendHeight*vg.Length(i)))
		}

		for i, line := range plot.Align(plots, tiles, draw.Crop(canvas, 0, 0, 0, -head)) {
			for j, c := range line {
				if plots[i][j] != nil {
					plots[i][j].Draw(c)
				}
			}
		}

		var b bytes.Buffer
		if _, err := out.from.WriteTo(&b); err != nil {
			return picture{}, fmt.Errorf("figure %s: %w", f.name, err)
		}
		*out.to = b.Bytes()
	}

	p.svg, err = fitText(p.svg)
	return p, err
}

// legend lists the distinct series of all panels.
type legend []legendEntry

type legendEntry struct {
	name   string
	look   look
	thumbs []plot.Thumbnailer
}

func (l *legend) add(s series, look look, thumbs ...plot.Thumbnailer) {
	if !slices.ContainsFunc(*l, func(e legendEntry) bool { return e.name == s.name }) {
		*l = append(*l, legendEntry{s.name, look, thumbs})
	}
}

// addWarnings explains the outlines around the figure's points.
func (l *legend) addWarnings(f figure) {
	for _, w := range warnings {
		hasWarning := func(s series) bool { return slices.ContainsFunc(s.points, w.applies) }
		for _, p := range slices.Concat(f.panels...) {
			if slices.ContainsFunc(p.series, hasWarning) {
				l.add(series{name: w.name}, look{}, &plotter.Scatter{GlyphStyle: w.style})
			}
		}
	}
}

// one returns a legend with only this entry.
func (e legendEntry) one() plot.Legend {
	l := plot.NewLegend()
	l.Left = true
	l.Top = true
	l.TextStyle.Font.Size = 9
	l.ThumbnailWidth = vg.Points(28)
	l.Add(e.name, e.thumbs...)
	return l
}

// width returns the entry's width, including padding.
func (e legendEntry) width() vg.Length {
	l := e.one()
	return l.ThumbnailWidth + l.TextStyle.Width("  "+e.name) + vg.Centimeter/2
}

// lines wraps the legend to the given width.
func (l legend) lines(width vg.Length) (lines []legend) {
	var used vg.Length
	for _, e := range l {
		if len(lines) == 0 || used+e.width() > width {
			lines = append(lines, nil)
			used = 0
		}
		last := len(lines) - 1
		lines[last] = append(lines[last], e)
		used += e.width()
	}

	return lines
}

// draw draws the entries side by side at the top of a canvas.
func (l legend) draw(c draw.Canvas) {
	for _, e := range l {
		one := e.one()
		one.Draw(c)
		c.Min.X += e.width()
	}
}

// plot converts the panel to a plot and adds its series to key.
func (p panel) plot(key *legend) (*plot.Plot, error) {
	chart := plot.New()
	chart.Title.Text = p.title
	chart.X.Label.Text = p.x
	chart.Y.Label.Text = p.y
	chart.BackgroundColor = color.White

	grid := plotter.NewGrid()
	grid.Vertical.Color = nil
	grid.Horizontal.Color = color.Gray{225}
	chart.Add(grid)

	for i, s := range p.series {
		var err error
		if s.style == level {
			p.addLevel(chart, i, key)
		} else {
			err = s.addPoints(chart, i, key)
		}
		if err != nil {
			return nil, err
		}
	}

	p.scaleAxes(chart)
	return chart, nil
}

// scaleAxes fits the y axis to the data, so that a difference of one point is visible.
func (p panel) scaleAxes(chart *plot.Plot) {
	room := max(0.08*(chart.Y.Max-chart.Y.Min), 0.5)
	chart.Y.Tick.Marker = plot.TickerFunc(integerTicks)
	if p.fractional {
		room = max(0.08*(chart.Y.Max-chart.Y.Min), 0.005)
		chart.Y.Tick.Marker = plot.TickerFunc(fractionalTicks)
	}
	chart.Y.Min -= room
	chart.Y.Max += room
	chart.X.Tick.Marker = plot.TickerFunc(integerTicks)
	if p.categories == nil {
		return
	}

	var ticks plot.ConstantTicks
	for i, name := range p.categories {
		ticks = append(ticks, plot.Tick{Value: float64(i), Label: name})
	}
	chart.X.Tick.Marker = ticks
	chart.X.Min = -0.5
	chart.X.Max = float64(len(p.categories)) - 0.5
}

// integerTicks returns up to eight ticks, 1, 2 or 5 times a power of ten apart.
func integerTicks(low, high float64) (ticks []plot.Tick) {
	step := 1.0
	for i := 0; (high-low)/step > 7; i++ {
		step *= []float64{2, 2.5, 2}[i%3]
	}
	for v := max(0, math.Ceil(low/step)*step); v <= high; v += step {
		ticks = append(ticks, plot.Tick{Value: v, Label: strconv.Itoa(int(v))})
	}
	return ticks
}

// fractionalTicks is integerTicks in thousandths.
func fractionalTicks(low, high float64) []plot.Tick {
	ticks := integerTicks(1000*low, 1000*high)
	for i := range ticks {
		ticks[i].Value /= 1000
		ticks[i].Label = strconv.FormatFloat(ticks[i].Value, 'g', 6, 64)
	}
	return ticks
}

// text matches a text element in vgsvg's output.
var text = regexp.MustCompile(
	`<text ([^>]*)font-family:Liberation Sans;([^>]*)font-size:([0-9.]+)px([^>]*)>([^<]*)</text>`)

// fitText fixes the width of text elements so that the layout does not depend on the browser's
// fonts.
func fitText(svg []byte) ([]byte, error) {
	var failed error
	svg = text.ReplaceAllFunc(svg, func(found []byte) []byte {
		m := text.FindSubmatch(found)
		size, err := strconv.ParseFloat(string(m[3]), 64)
		if err != nil {
			failed = err
			return found
		}
		face := font.DefaultCache.Lookup(plot.DefaultFont, vg.Points(size))
		return fmt.Appendf(nil, `<text textLength="%.2f" lengthAdjust="spacingAndGlyphs" `+
			`%sfont-family:Liberation Sans,Arimo,Arial,Helvetica,sans-serif;%sfont-size:%spx%s>%s</text>`,
			face.Width(html.UnescapeString(string(m[5]))).Points(), m[1], m[2], m[3], m[4], m[5])
	})

	return svg, failed
}

// pdfCanvas draws text as outlines, because package vgpdf can encode only ASCII.
type pdfCanvas struct{ *vgpdf.Canvas }

// SetColor implements vg.Canvas. Package vgpdf ignores that Go's colors are premultiplied by their alpha.
func (c pdfCanvas) SetColor(value color.Color) {
	straight, _ := color.NRGBAModel.Convert(cmp.Or[color.Color](value, color.Black)).(color.NRGBA)
	c.Canvas.SetColor(color.RGBA(straight))
}

// FillString implements vg.Canvas.
func (c pdfCanvas) FillString(face font.Face, at vg.Point, text string) {
	const unitsPerEm = 2048
	scale := face.Font.Size / vg.Length(fixed.I(unitsPerEm))
	var buffer sfnt.Buffer
	var path vg.Path
	for i, char := range text {
		origin := vg.Point{X: at.X + face.Width(text[:i]), Y: at.Y}
		place := func(p fixed.Point26_6) vg.Point {
			return origin.Add(vg.Point{X: vg.Length(p.X) * scale, Y: -vg.Length(p.Y) * scale})
		}

		// The font is embedded, and has a box for the characters that it lacks.
		index, _ := face.Face.GlyphIndex(&buffer, char)
		segments, _ := face.Face.LoadGlyph(&buffer, index, fixed.I(unitsPerEm), nil)
		var last vg.Point
		for _, s := range segments {
			end := place(s.Args[0])
			switch s.Op {
			case sfnt.SegmentOpMoveTo:
				path.Move(end)
			case sfnt.SegmentOpLineTo:
				path.Line(end)
			default: // TrueType has only quadratic curves, and PDF only cubic ones.
				control := end
				end = place(s.Args[1])
				path.CubeTo(last.Add(control.Sub(last).Scale(2.0/3)), end.Add(control.Sub(end).Scale(2.0/3)), end)
			}
			last = end
		}
	}
	if len(path) > 0 {
		c.Fill(path)
	}
}
