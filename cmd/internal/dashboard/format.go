package dashboard

import (
	"fmt"
	"html/template"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/format"
)

// parts lists the templates that are updated live. Each replaces the element with the same ID.
var parts = []string{
	"head", "summary", "figures", "grids", "workers", "replicas", "jobs", "settings", "evaluations", "events",
	"report", "timeline", "elsewhere",
}

var functions = template.FuncMap{
	"number":    number,
	"exact":     func(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) },
	"bytes":     format.Bytes,
	"seconds":   func(s float64) string { return duration(time.Duration(s * float64(time.Second))) },
	"count":     format.Count[int],
	"rows":      func(n int64) string { return format.Count(n, "row") },
	"event":     jobview.Event,
	"clock":     func(ns int64) string { return time.Unix(0, ns).Format(time.Stamp + " MST") },
	"instant":   func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) },
	"metrics":   metricsText,
	"score":     jobview.Score,
	"at":        jobview.At,
	"position":  jobview.Position,
	"step":      jobview.Step,
	"fit":       jobview.Fit,
	"baselines": jobview.Baselines,
	"short": func(text string) string { // This strips a trailing parenthetical.
		text, _, _ = strings.Cut(text, " (")
		return text
	},
	"percent": func(part, whole int64) string {
		return strconv.FormatFloat(float64(part)/float64(max(whole, 1))*100, 'f', 1, 64)
	},
	"place": func(v float64) string { return strconv.FormatFloat(v, 'f', 2, 64) + "%" },
	"best": func(e *coordpb.JobEvaluation, j *coordpb.Job) bool {
		return j.GetBest() != nil && e.Step == j.Best.Step && e.Split == j.Best.Split
	},
}

// number formats v with about four significant digits.
func number(v float64) string {
	size := math.Abs(v)
	switch {
	case v == 0:
		return "0"
	case size >= 10_000:
		const thinSpace = "\u202f"
		return strings.ReplaceAll(humanize.Commaf(math.RoundToEven(v)), ",", thinSpace)
	case size >= 100:
		return strconv.FormatFloat(v, 'f', 0, 64)
	case size < .001:
		return strconv.FormatFloat(v, 'e', 2, 64)
	}

	exponent := int(math.Floor(math.Log10(size)))
	return strconv.FormatFloat(v, 'f', 3-exponent, 64)
}

// duration writes a time with its two largest units.
func duration(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return strconv.FormatFloat(d.Seconds(), 'f', 1, 64) + " s"
	case d < time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	}

	const day = 24 * time.Hour
	units := []struct {
		major, minor         time.Duration
		majorName, minorName string
	}{
		{day, time.Hour, "d", "h"},
		{time.Hour, time.Minute, "h", "min"},
		{time.Minute, time.Second, "min", "s"},
	}
	for _, u := range units {
		if d < u.major {
			continue
		}
		text := fmt.Sprintf("%d %s", d/u.major, u.majorName)
		if rest := (d % u.major) / u.minor; rest > 0 {
			text += fmt.Sprintf(" %d %s", rest, u.minorName)
		}
		return text
	}

	return ""
}

// metricsText formats a JSON object of metrics as "name value, name value".
func metricsText(object []byte) string {
	var list []string
	for _, s := range settingsOf(object) {
		value := s.Value
		if v, err := strconv.ParseFloat(value, 64); err == nil {
			value = number(v)
		}
		list = append(list, s.Name+" "+value)
	}
	return strings.Join(list, ", ")
}
