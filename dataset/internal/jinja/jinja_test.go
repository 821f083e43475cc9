package jinja

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// goldens is the file that testdata/make_goldens.py writes.
type goldens struct {
	Variables map[string]json.RawMessage
	Cases     []struct {
		Template string
		Output   *string // Output is nil if Jinja fails.
	}
}

func readGoldens(t testing.TB) (g goldens, variables map[string]any) {
	data, err := os.ReadFile("testdata/goldens.json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, &g))

	variables = map[string]any{}
	for name, value := range g.Variables {
		variables[name], err = ParseJSON(value, 1)
		require.NoError(t, err)
	}
	return g, variables
}

func render(source string, variables map[string]any) (Text, error) {
	template, err := Compile(source)
	if err != nil {
		return Text{}, err
	}
	now := time.Date(2024, time.July, 6, 0, 0, 0, 0, time.UTC)
	return template.Render(Input{Variables: variables, Now: now, Budget: 1 << 20})
}

func TestGoldens(t *testing.T) {
	g, variables := readGoldens(t)
	for _, c := range g.Cases {
		got, err := render(c.Template, variables)
		if c.Output == nil {
			assert.Error(t, err, c.Template)
		} else if assert.NoError(t, err, c.Template) {
			assert.Equal(t, *c.Output, got.String, c.Template)
		}
	}
}

func TestMarksFollowTheInput(t *testing.T) {
	variables := map[string]any{"x": Marked(" a,b ", 1)}
	for source, want := range map[string]string{
		"{{ '[A]' + x + ('b' | safe) }}":         "[A]« a,b »b",
		"{{ ('[A]' + x) | lower }}":              "[a]« a,b »",
		"<{{ x | trim }}>":                       "<«a,b»>",
		"{{ x.split(',') | join('-') }}":         "« a»-«b »",
		"{{ x.replace(',', ';') ~ '.' }}":        "« a»;«b ».",
		"{{ ('<' + x)[:3] }}{{ x[::-3] }}":       "<« a»« »«a»",
		"{{ {'k': x} | tojson }}":                `{"k": "« a,b »"}`,
		"{{ dict(**{x: 1}) | tojson }}":          `{"« a,b »": 1}`,
		"{{ [x] }}{{ x | upper }}":               "['« a,b »']« A,B »",
		"{{ '<%s>' % x }}{{ x.format() }}":       "<« a,b »>« a,b »",
		"{% set y %}<{{ x }}{% endset %}{{ y }}": "<« a,b »",
	} {
		got, err := render(source, variables)
		require.NoError(t, err, source)

		var shown strings.Builder
		end := 0
		for _, m := range got.Marks {
			shown.WriteString(got.String[end:m.Start] + "«" + got.String[m.Start:m.End] + "»")
			end = m.End
		}
		assert.Equal(t, want, shown.String()+got.String[end:], source)
	}
}

func TestConsecutiveNumericAttributes(t *testing.T) {
	got, err := render("{{ [[1, 2]].0.1 }}", nil)
	require.NoError(t, err)
	assert.Equal(t, "2", got.String)
}

func TestVariablesAreCharged(t *testing.T) {
	_, err := render("", map[string]any{"unused": Plain(strings.Repeat("a", 2<<20))})
	assert.ErrorIs(t, err, ErrBudget)
}

// The needle matches at every repetition of the unit, up to its last byte.
func TestQuadraticSearchesAreCharged(t *testing.T) {
	const setup = "{% set unit = 'ab' + 'c' * 30 %}{% set s = unit * 4000 %}{% set sub = unit * 2000 + 'x' %}"
	for _, search := range []string{"sub in s", "s.find(sub)", "s.count(sub)", "s.split(sub)", "s.rsplit(sub)"} {
		_, err := render(setup+"{{ ("+search+") is none }}", nil)
		assert.ErrorIs(t, err, ErrBudget, search)
	}

	_, err := render(setup+"{{ 'x' in s }}{{ s.startswith(sub) }}", nil)
	assert.NoError(t, err)
}

// The operands are empty constants, so only the operators can pay.
func TestChainedComparisonsAreCharged(t *testing.T) {
	for _, link := range []string{"in''", "==''", "<=''"} {
		_, err := render("{{ ''"+strings.Repeat(link, 40000)+" }}", nil)
		assert.ErrorIs(t, err, ErrBudget, link)
	}
}

// Jinja treats all undefined values as one key. Hashing their names would be unpaid work.
func TestUndefinedValuesAreOneKey(t *testing.T) {
	got, err := render("{{ a in {b: 1} }}", nil)
	require.NoError(t, err)
	assert.Equal(t, "True", got.String)
}

func TestNestingIsBounded(t *testing.T) {
	const n = 20000
	for _, source := range []string{
		"{{ " + strings.Repeat("(", n) + "1" + strings.Repeat(")", n) + " }}",
		"{{ " + strings.Repeat("not ", n) + "1 }}",
		"{{ 1" + strings.Repeat("+1", n) + " }}",
		strings.Repeat("{% if 1 %}", n),
		"{% set ns = namespace(x=[]) %}{% for i in range(1100) %}{% set ns.x = [ns.x] %}{% endfor %}{{ ns.x }}",
	} {
		_, err := render(source, nil)
		assert.ErrorIs(t, err, ErrBudget, source[:20])
	}
}

// FuzzRender checks that no template panics, and that marks stay ordered and within the output.
func FuzzRender(f *testing.F) {
	g, variables := readGoldens(f)
	for _, c := range g.Cases {
		f.Add(c.Template)
	}

	f.Fuzz(func(t *testing.T, source string) {
		got, _ := render(source, variables)
		end := 0
		for _, m := range got.Marks {
			require.LessOrEqual(t, end, m.Start)
			require.Less(t, m.Start, m.End)
			end = m.End
		}
		require.LessOrEqual(t, end, len(got.String))
	})
}
