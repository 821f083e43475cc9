package jobflags

import (
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/dptune/dpt/model/adapter"
)

// methods returns the methods sorted by name, as --method lists its choices.
func methods() []adapter.Method {
	list := adapter.Methods()
	slices.SortFunc(list, func(a, b adapter.Method) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// methodHelp describes --method.
func methodHelp() string {
	var parts []string
	for _, m := range methods() {
		parts = append(parts, m.Name+" ("+m.Summary+")")
	}
	return "select the method; the choices are " + english.WordSeries(parts, "or")
}

// bottleneckHelp describes --bottleneck and its default, which depends on the method.
func bottleneckHelp() (text, defaultText string) {
	var meanings, defaults []string
	for _, m := range methods() {
		if m.Prompt == nil || m.Prompt.Bottleneck == nil {
			continue
		}
		b := m.Prompt.Bottleneck
		meanings = append(meanings, b.Meaning)
		defaults = append(defaults, m.Name+" "+b.DefaultText)
	}
	return "set the inner dimension: " + strings.Join(meanings, ", "), strings.Join(defaults, ", ")
}

// initFromDefault describes the default of --init-from, which depends on the method.
func initFromDefault() string {
	byStart := map[string][]string{}
	for _, m := range methods() {
		if m.Prompt != nil {
			byStart[m.Prompt.DefaultInit] = append(byStart[m.Prompt.DefaultInit], m.Name)
		}
	}
	var parts []string
	for _, from := range adapter.InitFroms {
		if names := byStart[from]; names != nil {
			parts = append(parts, from+" for "+english.WordSeries(names, "and"))
		}
	}
	return strings.Join(parts, ", ")
}
