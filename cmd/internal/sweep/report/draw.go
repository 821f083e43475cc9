package report

import (
	"bytes"
	"fmt"
	"html"
	"image/color"
	"io"
	"math"
	"regexp"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgimg"
	"gonum.org/v1/plot/vg/vgsvg"
)

// palette is the colorblind-safe Okabe-Ito palette, indexed like methodOrder.
var palette = []color.RGBA{
	{0, 0, 0, 255},
	{230, 159, 0, 255},
	{0, 158, 115, 255},
	{0, 114, 178, 255},
	{204, 121, 167, 255},
	{86, 180, 233, 255},
	{213, 94, 0, 255},
}

const (
	panelWidth   = 9 * vg.Centimeter
	panelHeight  = 7 * vg.Centimeter
	legendHeight = 0.6 * vg.Centimeter // This is the height of one legend row.
	margin       = vg.Centimeter / 4
	dotsPerInch  = 150
)

func init() {
	plot.DefaultFont.Variant = "Sans"
	plotter.DefaultFont.Variant = "Sans"
}

// picture is a drawn figure.
type picture struct{ svg, png []byte }

// draw draws the figure as SVG and as PNG.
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
	wide := vg.Length(1)
	for i, line := range f.panels {
		plots[i] = make([]*plot.Plot, width)
		for j, p := range line {
			plots[i][j], err = p.plot(&key)
			if err != nil {
				return picture{}, fmt.Errorf("figure %s, %s: %w", f.name, p.title, err)
			}
			if p.axes != nil || len(p.names) > 4 {
				wide = 2
			}
		}
	}

	w := wide * panelWidth * vg.Length(width)
	lines := key.lines(w - 2*margin)
	head := legendHeight * vg.Length(len(lines))
	h := panelHeight*vg.Length(len(f.panels)) + head

	// Draw the same plots on both canvases.
	svg := vgsvg.New(w, h)
	png := vgimg.PngCanvas{Canvas: vgimg.NewWith(vgimg.UseWH(w, h), vgimg.UseDPI(dotsPerInch))}
	for _, out := range []struct {
		canvas vg.CanvasSizer
		from   io.WriterTo
		to     *[]byte
	}{{svg, svg, &p.svg}, {png, png, &p.png}} {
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
	thumbs []plot.Thumbnailer
}

func (l *legend) add(name string, thumbs ...plot.Thumbnailer) {
	for _, e := range *l {
		if e.name == name {
			return
		}
	}
	*l = append(*l, legendEntry{name, thumbs})
}

// one returns a legend with only this entry.
func (e legendEntry) one() plot.Legend {
	l := plot.NewLegend()
	l.Left = true
	l.Top = true
	l.TextStyle.Font.Size = 10
	l.Add(e.name, e.thumbs...)
	return l
}

// width returns the entry's width, including padding.
func (e legendEntry) width() vg.Length {
	l := e.one()
	return l.ThumbnailWidth + l.TextStyle.Width("  "+e.name) + vg.Centimeter/2
}

// lines wraps the legend to the given width. A legend with one entry is omitted.
func (l legend) lines(width vg.Length) (lines []legend) {
	if len(l) < 2 {
		return nil
	}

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
	if p.axes != nil {
		return chart, p.addParallel(chart, key)
	}

	grid := plotter.NewGrid()
	grid.Vertical.Color = color.Gray{225}
	grid.Horizontal.Color = color.Gray{225}
	chart.Add(grid)

	if p.names != nil {
		if err := p.addBars(chart, key); err != nil {
			return nil, err
		}
	} else {
		if p.log {
			chart.X.Scale = plot.LogScale{}
		}
		if p.ticks != nil {
			chart.X.Tick.Marker = marks(p.ticks)
		}
		for _, s := range p.series {
			if err := s.addLine(chart, key); err != nil {
				return nil, err
			}
		}
	}

	p.scaleAxes(chart)
	return chart, nil
}

func marks(ticks []tick) (list plot.ConstantTicks) {
	for _, v := range ticks {
		list = append(list, plot.Tick{Value: v.value, Label: v.label})
	}
	return list
}

// scoreTicks returns axis ticks from low to 100.
func scoreTicks(low float64) (list []tick) {
	step := 20.0
	if low >= 40 {
		step = 10
	}
	if low >= 80 {
		step = 5
	}
	for v := 100.0; v >= low; v -= step {
		list = append([]tick{{v, fmt.Sprintf("%g%%", v)}}, list...)
	}
	return list
}

// scaleAxes caps score axes at 100 and pads the others.
func (p panel) scaleAxes(chart *plot.Plot) {
	low := math.Inf(1)
	high := math.Inf(-1)
	for _, s := range p.series {
		for _, v := range s.points {
			low = math.Min(low, v.low)
			high = math.Max(high, v.high)
		}
	}

	switch {
	case p.percent && p.names != nil: // Bars start at 0.
		chart.Y.Min = 0
		chart.Y.Max = 100
		chart.Y.Tick.Marker = marks(scoreTicks(0))
	case p.percent:
		low = min(90, max(0, 10*math.Floor((low-1)/10)))
		chart.Y.Min = low
		chart.Y.Max = 100
		chart.Y.Tick.Marker = marks(scoreTicks(low))
	default:
		room := math.Max(high-low, 1)
		chart.Y.Min = low - 0.05*room
		chart.Y.Max = high + 0.05*room
	}

	if p.names == nil && chart.X.Min == chart.X.Max {
		if p.log {
			chart.X.Min = chart.X.Min / 2
			chart.X.Max = chart.X.Max * 2
		} else {
			chart.X.Min--
			chart.X.Max++
		}
	}
}

// addLine plots the series with min-max error bars over seeds.
func (s series) addLine(chart *plot.Plot, key *legend) error {
	xy := make(plotter.XYs, len(s.points))
	bars := errorPoints{XYs: xy, YErrors: make(plotter.YErrors, len(s.points))}
	spread := false
	for i, p := range s.points {
		xy[i] = plotter.XY{X: p.x, Y: p.y}
		bars.YErrors[i].Low = p.low - p.y
		bars.YErrors[i].High = p.high - p.y
		spread = spread || p.low < p.high
	}

	line, err := plotter.NewLine(xy)
	if err != nil {
		return err
	}

	line.Color = palette[s.color%len(palette)]
	line.Width = vg.Points(1.5)
	if s.dashed {
		line.Dashes = []vg.Length{vg.Points(5), vg.Points(3)}
		chart.Add(line)
		key.add(s.name, line)
		return nil
	}

	dots, err := plotter.NewScatter(xy)
	if err != nil {
		return err
	}

	dots.GlyphStyle = draw.GlyphStyle{Color: line.Color, Radius: vg.Points(2.5), Shape: draw.CircleGlyph{}}
	if len(xy) > 40 {
		dots.Radius = vg.Points(1)
	}

	chart.Add(line, dots)
	key.add(s.name, line, dots)
	if !spread {
		return nil
	}

	errorBars, err := plotter.NewYErrorBars(bars)
	if err != nil {
		return err
	}

	errorBars.Color = line.Color
	errorBars.Width = vg.Points(0.75)
	chart.Add(errorBars)
	return nil
}

// errorPoints implements the interfaces that plotter.NewYErrorBars wants.
type errorPoints struct {
	plotter.XYs
	plotter.YErrors
}

// addBars adds the series as groups of bars over the named categories.
func (p panel) addBars(chart *plot.Plot, key *legend) error {
	room := 110.0
	if len(p.names) > 4 {
		room *= 2
	}
	width := vg.Points(min(24, room/float64(len(p.series)*len(p.names))))

	for i, s := range p.series {
		values := make(plotter.Values, len(p.names))
		for _, v := range s.points {
			values[int(v.x)] = v.y
		}

		b, err := plotter.NewBarChart(values, width)
		if err != nil {
			return err
		}

		b.Color = palette[s.color%len(palette)]
		b.LineStyle.Width = 0
		b.Offset = width * vg.Length(float64(i)-float64(len(p.series)-1)/2)
		chart.Add(b)
		key.add(s.name, b)
	}

	chart.NominalX(p.names...)
	return nil
}

// addParallel draws a parallel coordinates plot.
func (p panel) addParallel(chart *plot.Plot, key *legend) error {
	var names []string
	labels := plotter.XYLabels{}
	for i, a := range p.axes {
		names = append(names, a.name)
		x := float64(i)
		line, err := plotter.NewLine(plotter.XYs{{X: x, Y: 0}, {X: x, Y: 1}})
		if err != nil {
			return err
		}

		line.Color = color.Gray{120}
		chart.Add(line)
		for _, t := range a.ticks {
			labels.XYs = append(labels.XYs, plotter.XY{X: x, Y: t.value})
			labels.Labels = append(labels.Labels, t.label)
		}
	}

	for _, s := range p.series {
		xy := make(plotter.XYs, len(s.points))
		for i, v := range s.points {
			xy[i] = plotter.XY{X: v.x, Y: v.y}
		}

		line, err := plotter.NewLine(xy)
		if err != nil {
			return err
		}

		line.Color = palette[s.color%len(palette)]
		line.Width = vg.Points(2.5)
		if s.thin {
			faint := palette[s.color%len(palette)]
			line.Color = color.NRGBA{faint.R, faint.G, faint.B, 110}
			line.Width = vg.Points(0.75)
		} else {
			key.add(s.name, line)
		}

		chart.Add(line)
	}

	text, err := plotter.NewLabels(labels)
	if err != nil {
		return err
	}

	text.Offset = vg.Point{X: vg.Points(6), Y: vg.Points(-3)}
	chart.Add(onWhite{text})
	chart.NominalX(names...)
	chart.X.Min = -0.1
	chart.X.Max = float64(len(names)) - 0.6
	chart.Y.Min = -0.03
	chart.Y.Max = 1.03
	chart.HideY()

	return nil
}

// onWhite draws labels on a white background so that lines do not obscure them.
type onWhite struct{ *plotter.Labels }

// Plot implements plot.Plotter.
func (l onWhite) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	c.SetColor(color.White)
	for i, text := range l.Labels.Labels {
		position := vg.Point{X: x(l.XYs[i].X), Y: y(l.XYs[i].Y)}
		r := l.TextStyle[i].Rectangle(text).Add(position.Add(l.Offset))
		c.Fill(r.Path())
	}
	l.Labels.Plot(c, p)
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
