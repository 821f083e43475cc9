package browser

import (
	"bytes"
	"cmp"
	"flag"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

var screens = flag.String("screens", "", "write pictures of the page to this directory")

// snapshot takes screenshots of a phone and of both themes if -screens is set, for a review of the layout.
func (b *tab) snapshot(name string) {
	if *screens != "" {
		b.screen(name+"-phone", "dark", 390, 844)
		b.screen(name+"-dark", "dark", 1280, 900)
		b.screen(name, "light", 1280, 900) // The test continues with this one.
	}
}

// screen takes a screenshot with the given theme and width.
func (b *tab) screen(name, theme string, width, height int64) {
	b.t.Helper()
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}},
	})
	b.resize(width, height)
	b.settle()
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	require.NoError(b.t, err)
	writeScreen(b.t, name, png)
}

// writeScreen writes an image to -screens, quantized to 256 colors to reduce its size.
func writeScreen(t *testing.T, name string, data []byte) {
	t.Helper()
	full, err := png.Decode(bytes.NewReader(data))
	require.NoError(t, err)
	count := map[color.RGBA]int{}
	for y := range full.Bounds().Dy() {
		for x := range full.Bounds().Dx() {
			count[color.RGBAModel.Convert(full.At(x, y)).(color.RGBA)]++
		}
	}

	colours := slices.SortedFunc(maps.Keys(count), func(a, b color.RGBA) int { return cmp.Compare(count[b], count[a]) })
	var palette color.Palette
	for _, c := range colours[:min(256, len(colours))] {
		palette = append(palette, c)
	}

	small := image.NewPaletted(full.Bounds(), palette)
	draw.Draw(small, small.Bounds(), full, image.Point{}, draw.Src)
	var text bytes.Buffer
	require.NoError(t, (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&text, small))
	require.NoError(t, os.WriteFile(filepath.Join(*screens, name+".png"), text.Bytes(), 0o644))
}
