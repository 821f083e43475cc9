package report

import (
	"image/color"
	"math"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// glyphs is indexed like palette. The methods of the paper's tables have the most distinct ones.
var glyphs = []draw.GlyphDrawer{
	draw.PlusGlyph{}, draw.BoxGlyph{}, draw.PyramidGlyph{}, draw.CircleGlyph{},
	draw.CrossGlyph{}, draw.TriangleGlyph{}, draw.SquareGlyph{}, draw.RingGlyph{},
}

// dashes is indexed like glyphs. It gives DPT the solid line.
var dashes = [][]vg.Length{
	{10, 3}, {5, 3}, {1.5, 2}, nil, {7, 2, 1.5, 2}, {3, 5}, {7, 2, 1.5, 2, 1.5, 2}, {12, 2, 4, 2},
}

// warnings are the outlines around a point whose score needs a qualification.
var warnings = []struct {
	name    string
	applies func(point) bool
	style   draw.GlyphStyle
}{
	{
		"untrained in at least one seed", func(p point) bool { return p.untrained },
		draw.GlyphStyle{Color: color.Black, Radius: vg.Points(7), Shape: draw.RingGlyph{}},
	},
	{
		"lacks a seed", func(p point) bool { return p.lacksSeed },
		draw.GlyphStyle{Color: color.Black, Radius: vg.Points(9), Shape: draw.SquareGlyph{}},
	},
}

// look holds the indices of a series in glyphs and dashes, which tell it apart in gray print.
type look struct {
	index   int
	isLevel bool
}

// lookOf returns the look that a series has in another panel, or else that of its color if that is
// free, so that a method looks the same in most figures.
func (l legend) lookOf(s series) look {
	if i := slices.IndexFunc(l, func(e legendEntry) bool { return e.name == s.name }); i >= 0 {
		return l[i].look
	}

	start := s.color
	if s.color == baselineColor {
		start = 4 // The earlier ones belong to the paper's methods.
	}
	for i := range glyphs {
		next := look{index: (start + i) % len(glyphs), isLevel: s.style == level}
		isSolidLevel := next.isLevel && dashes[next.index] == nil
		if !isSolidLevel && !slices.ContainsFunc(l, func(e legendEntry) bool { return e.look == next }) {
			return next
		}
	}
	return look{index: len(l) % len(glyphs), isLevel: s.style == level}
}

func (s series) lineStyle() draw.LineStyle {
	return draw.LineStyle{Color: palette[s.color%len(palette)], Width: vg.Points(1.25)}
}

// addLevel draws the level lines of the series with an index. Lines that would hide each other take
// turns along their length, so that each stays at its true height.
func (p panel) addLevel(chart *plot.Plot, index int, key *legend) {
	s := p.series[index]
	look := key.lookOf(s)
	style := s.lineStyle()
	style.Dashes = dashes[look.index]
	key.add(s, look, &plotter.Line{LineStyle: style})

	for ends := range slices.Chunk(s.points, 2) {
		tied := p.levelsNear(ends[0])
		pieces := len(tied)
		if pieces > 1 {
			pieces *= 3
		}
		width := (ends[1].x - ends[0].x) / float64(pieces)
		for i := slices.Index(tied, index); i < pieces; i += len(tied) {
			from := ends[0].x + float64(i)*width
			xy := plotter.XYs{{X: from, Y: ends[0].y}, {X: from + width, Y: ends[0].y}}
			chart.Add(&plotter.Line{XYs: xy, LineStyle: style})
		}
	}
}

// levelsNear returns the indices of the series that have a level line within a line's width of start.
func (p panel) levelsNear(start point) (indices []int) {
	low, high := start.y, start.y
	for _, s := range p.series {
		for _, at := range s.points {
			low, high = min(low, at.low), max(high, at.high)
		}
	}

	isNear := func(at point) bool { return at.x == start.x && math.Abs(at.y-start.y) <= (high-low)/80 }
	for i, s := range p.series {
		if s.style == level && slices.ContainsFunc(s.points, isNear) {
			indices = append(indices, i)
		}
	}
	return indices
}

// addPoints plots the series with an index, and its range over seeds.
func (s series) addPoints(chart *plot.Plot, index int, key *legend) error {
	// A curve has few markers, at other steps than its neighbors have, so that tied ones stay visible.
	stride := 1
	if s.style == curve || len(s.points) > 40 {
		stride = 1 + len(s.points)/6
	}

	var xy, marked plotter.XYs
	for i, p := range s.points {
		xy = append(xy, plotter.XY{X: p.x, Y: p.y})
		if i%stride == index%stride {
			marked = append(marked, xy[i])
		}
	}
	if err := s.addRange(chart, xy); err != nil {
		return err
	}

	look := key.lookOf(s)
	line := &plotter.Line{XYs: xy, LineStyle: s.lineStyle()}
	if s.style == curve {
		line.Dashes = dashes[look.index]
	}
	dots := &plotter.Scatter{XYs: marked}
	dots.GlyphStyle = draw.GlyphStyle{Color: line.Color, Radius: vg.Points(3.25), Shape: glyphs[look.index]}

	if s.style == separate {
		key.add(s, look, dots)
	} else {
		chart.Add(line)
		key.add(s, look, line, dots)
	}
	chart.Add(dots)
	for _, w := range warnings {
		for i, p := range s.points {
			if w.applies(p) {
				chart.Add(&plotter.Scatter{XYs: xy[i : i+1], GlyphStyle: w.style})
			}
		}
	}
	return nil
}

// addRange draws the minimum and maximum over seeds, as bars or as the band of a curve.
func (s series) addRange(chart *plot.Plot, xy plotter.XYs) error {
	if !slices.ContainsFunc(s.points, func(p point) bool { return p.low < p.high }) {
		return nil
	}
	c := palette[s.color%len(palette)]

	if s.style == curve {
		outline := make(plotter.XYs, 2*len(xy))
		for i, p := range s.points {
			outline[i] = plotter.XY{X: p.x, Y: p.low}
			outline[len(outline)-1-i] = plotter.XY{X: p.x, Y: p.high}
		}
		chart.Add(&plotter.Polygon{XYs: []plotter.XYs{outline}, Color: color.NRGBA{c.R, c.G, c.B, 36}})
		return nil
	}

	ranges := errorPoints{XYs: xy, YErrors: make(plotter.YErrors, len(xy))}
	for i, p := range s.points {
		ranges.YErrors[i].Low = p.low - p.y
		ranges.YErrors[i].High = p.high - p.y
	}
	bars, err := plotter.NewYErrorBars(ranges)
	if err != nil {
		return err
	}
	bars.Color = c
	bars.Width = vg.Points(0.75)
	chart.Add(bars)
	return nil
}

// errorPoints implements the interfaces that plotter.NewYErrorBars wants.
type errorPoints struct {
	plotter.XYs
	plotter.YErrors
}
