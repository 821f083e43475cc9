package bench

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/usage"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/tiny"
)

// LoadReport holds median model loading times. Hashing and packing overlap.
type LoadReport struct {
	Model          string  `json:"model"`
	Engine         string  `json:"engine"`
	Loads          int     `json:"loads"`
	MappingSeconds float64 `json:"mapping_seconds"`
	DigestSeconds  float64 `json:"digest_seconds"`
	PackingSeconds float64 `json:"packing_seconds"`
	WholeSeconds   float64 `json:"whole_seconds"`
	FastestSeconds float64 `json:"fastest_whole_seconds"`
	CPUSeconds     float64 `json:"cpu_seconds,omitempty"` // user and system time on all cores
	PeakBytes      int64   `json:"peak_resident_bytes,omitempty"`
}

// MeasureLoads times loads ≥ 1 loads of the model in dir, after one that warms the page cache.
func MeasureLoads(ctx context.Context, dir string, loads int, options model.Options) (*LoadReport, error) {
	r := &LoadReport{Loads: loads}
	var mapping, digest, packing, whole, cpu []float64
	for i := range loads + 1 {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if i == 1 {
			usage.ResetPeak()
		}
		before := usage.CPUTime()
		b, err := model.Load(tiny.Opener(dir), options)
		if err != nil {
			return nil, err
		}
		used, took := usage.CPUTime()-before, b.Loading()
		r.Model, r.Engine = b.Name(), b.EngineName()
		if err := b.Close(); err != nil {
			return nil, err
		}
		if i == 0 {
			continue
		}
		cpu, whole = append(cpu, used.Seconds()), append(whole, took.Whole.Seconds())
		mapping = append(mapping, took.Mapping.Seconds())
		digest = append(digest, took.Digest.Seconds())
		packing = append(packing, took.Packing.Seconds())
	}
	r.PeakBytes = usage.PeakResident()
	r.FastestSeconds = slices.Min(whole)
	r.MappingSeconds, r.DigestSeconds, r.PackingSeconds = median(mapping), median(digest), median(packing)
	r.WholeSeconds, r.CPUSeconds = median(whole), median(cpu)
	return r, nil
}

// median returns the upper median.
func median(v []float64) float64 {
	v = slices.Sorted(slices.Values(v))
	return v[len(v)/2]
}

// String formats the report as a table.
func (r *LoadReport) String() string {
	var b strings.Builder
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "%-22s %s\n", name, fmt.Sprintf(format, args...))
	}
	duration := func(s float64) time.Duration {
		return time.Duration(s * float64(time.Second)).Round(10 * time.Microsecond)
	}
	seconds := func(name string, s float64, what string) { line(name, "%v%s", duration(s), what) }
	line("model", "%s", r.Model)
	line("engine", "%s", r.Engine)
	line("measured", "%s, medians; the files are in the page cache", format.Count(r.Loads, "load"))
	seconds("mapping", r.MappingSeconds, "")
	seconds("digest", r.DigestSeconds, ", concurrent with packing")
	seconds("packing", r.PackingSeconds, "")
	seconds("whole", r.WholeSeconds, fmt.Sprintf("; fastest %v", duration(r.FastestSeconds)))
	if r.CPUSeconds > 0 {
		seconds("CPU time", r.CPUSeconds, ", all cores")
	}
	if r.PeakBytes > 0 {
		line("peak memory", "%.0f MiB resident, including mapped files", float64(r.PeakBytes)/(1<<20))
	}
	return b.String()
}
