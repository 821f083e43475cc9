package dataset

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// population is a large split with its predictions. Its scores are the true ones of its samples.
type population struct {
	Split
	predictions []string
	random      *rand.Rand
}

const populationRows = 20_000

func newPopulation(t *testing.T, config TaskConfig, classes int, metrics ...string) *population {
	config.Name, config.Source, config.Answer, config.Metrics = "t", "{x}", "y", metrics
	for class := range classes {
		config.Labels = append(config.Labels, Label{Data: fmt.Sprint(class)})
	}
	task, err := NewTask(config)
	require.NoError(t, err)
	return &population{Split: Split{Task: task, Template: DPT, Labeled: true}, random: rand.New(rand.NewPCG(3, 4))}
}

func (p *population) add(e Example, prediction string) {
	e.Source = fmt.Sprint(len(p.Eval))
	p.Eval = append(p.Eval, e)
	p.predictions = append(p.predictions, prediction)
}

func (p *population) happens(probability float64) bool { return p.random.Float64() < probability }

// classified has classes with the given shares. An error predicts another class in proportion to its share.
func classified(t *testing.T, shares []float64, errorRate func(class int) float64) *population {
	metrics := []string{"accuracy", "f1_macro", "em"}
	if len(shares) == 2 {
		metrics = append(metrics, "f1", "f1a")
	}
	p := newPopulation(t, TaskConfig{}, len(shares), metrics...)
	draw := func() (class int) {
		for rest := p.random.Float64() - shares[0]; rest > 0 && class < len(shares)-1; rest -= shares[class] {
			class++
		}
		return class
	}
	for range populationRows {
		label := draw()
		predicted := label
		for isWrong := p.happens(errorRate(label)); isWrong && predicted == label; {
			predicted = draw()
		}
		p.add(Example{Label: label}, fmt.Sprint(predicted))
	}
	return p
}

func always(rate float64) func(int) float64 { return func(int) float64 { return rate } }

func equalShares(n int) []float64 { return slices.Repeat([]float64{1 / float64(n)}, n) }

func multiLabeled(t *testing.T, errorRate float64) *population {
	p := newPopulation(t, TaskConfig{MultiLabel: true}, 5, "f1_micro", "f1_macro", "accuracy")
	for range populationRows {
		var actual, predicted []string
		for class, share := range []float64{0.5, 0.3, 0.2, 0.1, 0.06} {
			has := p.happens(share)
			if has {
				actual = append(actual, fmt.Sprint(class))
			}
			if has && !p.happens(errorRate) || !has && p.happens(errorRate*share) {
				predicted = append(predicted, fmt.Sprint(class))
			}
		}
		p.add(Example{Label: -1, Target: strings.Join(actual, ", ")}, strings.Join(predicted, ", "))
	}
	return p
}

// written has lists of words. A share of the predictions is flawed: each word is then replaced at the given
// rate, and a few such predictions loop or stop early.
func written(t *testing.T, flawed, replaced float64) *population {
	p := newPopulation(t, TaskConfig{TargetList: ListSequence}, 0, "exact_match", "em", "f1", "rouge1", "rouge2",
		"rougeL", "rougeLsum", "bleu", itemF1, itemPrecision, itemRecall)
	word := func() string { return fmt.Sprint("w", p.random.IntN(500)) }
	for range populationRows / 4 {
		target := make([]string, 3+int(6*p.random.ExpFloat64()))
		for i := range target {
			target[i] = word()
		}
		output := slices.Clone(target)
		if p.happens(flawed) {
			for i := range output {
				if p.happens(replaced) {
					output[i] = word()
				}
			}
			if p.happens(0.05) {
				output = slices.Repeat(output[:2], 30)
			} else if p.happens(0.1) {
				output = output[:2]
			}
		}
		p.add(Example{Label: -1, Answers: []string{strings.Join(target, ", ")}}, strings.Join(output, ", "))
	}
	return p
}

// translated has short, good outputs, and a few that are twenty times as long and mostly wrong.
func translated(t *testing.T) *population {
	p := newPopulation(t, TaskConfig{}, 0, "bleu")
	for range populationRows / 4 {
		length, replaced := 10, 0.1
		if p.happens(0.03) {
			length, replaced = 200, 0.8
		}
		var target, output []string
		for i := range length {
			target = append(target, fmt.Sprint("w", p.random.IntN(500)))
			output = append(output, map[bool]string{true: "x", false: target[i]}[p.happens(replaced)])
		}
		p.add(Example{Label: -1, Answers: []string{strings.Join(target, " ")}}, strings.Join(output, " "))
	}
	return p
}

// asked has passages of very different lengths and difficulties, with the rules of a built-in task.
func asked(t *testing.T, name string, errorRate float64) *population {
	p := newPopulation(t, TaskConfig{}, 0)
	p.Template = Paper
	var err error
	p.Task, err = Lookup(name)
	require.NoError(t, err)

	labels := p.Task.Labels(Paper)
	for passage := range populationRows / 20 {
		rate := 4 * errorRate * math.Pow(p.random.Float64(), 3)
		for question := range 1 + int(5*p.random.ExpFloat64()) {
			id := fmt.Sprintf("%d/%d", passage, question)
			if labels == nil {
				e := Example{ID: id, Label: -1, Answers: []string{"x y", "x z"}[:1+p.random.IntN(2)]}
				p.add(e, map[bool]string{true: "y", false: "x y"}[p.happens(rate)])
				continue
			}
			for answer := range 2 + p.random.IntN(4) {
				label := p.random.IntN(2)
				e := Example{ID: fmt.Sprint(id, "/", answer), Group: id, Label: label}
				p.add(e, labels[label^int(oneIf(p.happens(rate)))])
			}
		}
	}
	return p
}

// sampleOf returns the tally of a split that has the given units of another.
func sampleOf(byUnit []map[int][]storedTerm, all Tally, units []int) (sample Tally) {
	for k, m := range all {
		m.units = len(units)
		m.terms = make([][]term, len(m.terms))
		for i, unit := range units {
			for _, s := range byUnit[k][unit] {
				m.terms[s.index] = append(m.terms[s.index], term{i, s.fraction})
			}
		}
		sample = append(sample, m)
	}
	return sample
}

type storedTerm struct {
	index int
	fraction
}

// coverage draws samples of some units. It counts for each metric how often an interval is printed, and
// how often that contains the true score.
func (p *population) coverage(t *testing.T, units, samples int) (printed, covering map[string]int) {
	all, err := p.Tally(p.predictions)
	require.NoError(t, err)
	byUnit := make([]map[int][]storedTerm, len(all))
	for k, m := range all {
		byUnit[k] = map[int][]storedTerm{}
		for index, terms := range m.terms {
			for _, t := range terms {
				byUnit[k][t.unit] = append(byUnit[k][t.unit], storedTerm{index, t.fraction})
			}
		}
	}

	truth := all.Metrics()
	printed, covering = map[string]int{}, map[string]int{}
	drawn := make([]int, units)
	for range samples {
		for i := range drawn {
			drawn[i] = p.random.IntN(all[0].units)
		}
		for name, ends := range sampleOf(byUnit, all, drawn).Intervals().Ends {
			printed[name]++
			if value, _ := truth.Get(name); ends[0] <= value && value <= ends[1] {
				covering[name]++
			}
		}
	}
	return printed, covering
}

func TestIntervalsCover(t *testing.T) {
	testutil.Extended(t)
	const samples = 200
	hardIfRare := func(class int) float64 { return []float64{0.01, 0.05, 0.2}[class] }
	varied := func(class int) float64 { return 0.02 + 0.06*float64(class%5) }
	tested := map[string]bool{}
	for _, c := range []struct {
		name string
		*population
		units []int
	}{
		{"two classes", classified(t, equalShares(2), always(0.2)), []int{5, 30, 100}},
		{"almost perfect", classified(t, equalShares(2), always(0.02)), []int{30, 100}},
		{"a rare positive", classified(t, []float64{0.975, 0.025}, func(c int) float64 { return 0.15 * float64(c) }),
			[]int{200, 500}},
		{"a rare, hard class", classified(t, []float64{0.6, 0.35, 0.05}, hardIfRare), []int{56, 250}},
		{"40 classes", classified(t, equalShares(40), varied), []int{200, 700}},
		{"40 hard classes", classified(t, equalShares(40), always(0.6)), []int{500}},
		{"label sets", multiLabeled(t, 0.25), []int{10, 200}},
		{"almost perfect label sets", multiLabeled(t, 0.02), []int{200}},
		{"text", written(t, 0.8, 0.3), []int{3, 12, 60, 100}},
		{"almost perfect text", written(t, 0.05, 0.3), []int{12, 60, 100}},
		{"poor text", written(t, 1, 0.85), []int{12, 60, 100}},
		{"rare, long text", translated(t), []int{20, 60, 100}},
		{"MultiRC", asked(t, "multirc", 0.2), []int{3, 10, 83}},
		{"almost perfect MultiRC", asked(t, "multirc", 0.005), []int{10}},
		{"ReCoRD", asked(t, "record", 0.2), []int{5, 50}},
	} {
		for _, units := range c.units {
			printed, covering := c.coverage(t, units, samples)
			line := fmt.Sprintf("%s, %d units:", c.name, units)
			for _, name := range slices.Sorted(maps.Keys(printed)) {
				line += fmt.Sprintf(" %s %d/%d", name, covering[name], printed[name])
				if printed[name] >= samples/4 { // Fewer cannot tell 90% from 95%.
					tested[name] = true
					assert.GreaterOrEqual(t, 10*covering[name], 9*printed[name], line)
				}
			}
			t.Log(line)
		}
	}
	assert.Subset(t, slices.Collect(maps.Keys(tested)), MetricNames())
}

// intervalsOf scores rows of two classes, given the number of each outcome.
func intervalsOf(t *testing.T, truePositives, falseNegatives, trueNegatives int) Intervals {
	p := newPopulation(t, TaskConfig{}, 2, "accuracy", "f1", "f1_macro")
	for i := range truePositives + falseNegatives + trueNegatives {
		p.add(Example{Label: int(oneIf(i < truePositives+falseNegatives))}, fmt.Sprint(oneIf(i < truePositives)))
	}
	tally, err := p.Tally(p.predictions)
	require.NoError(t, err)
	return tally.Intervals()
}

func TestRareClassesWidenOrWithholdAnInterval(t *testing.T) {
	rare := intervalsOf(t, 5, 0, 195)
	const resamplingError = 1.34 // This is the standard error of that quantile in 2,000 resamples.
	assert.InDelta(t, 47.8, rare.Ends["f1"][0], 3*resamplingError, "Clopper and Pearson's recall of 5 in 5")
	assert.Equal(t, "no interval: a class has fewer than 10 rows", rare.Describe("f1_macro"))
	assert.Regexp(t, `^95% interval 98\.\d to 100\.0$`, rare.Describe("accuracy"))

	assert.Less(t, intervalsOf(t, 10, 0, 190).Ends["f1_macro"][0], 90.0)
	assert.Contains(t, intervalsOf(t, 0, 0, 20).Withheld, "f1")
	assert.Less(t, intervalsOf(t, 15, 1, 15).Ends["accuracy"][0], intervalsOf(t, 16, 0, 15).Ends["accuracy"][0])
}

func TestBLEUHasNoIntervalOnFewRows(t *testing.T) {
	p := translated(t)
	for units, want := range map[int]int{99: 0, 100: 1} {
		printed, _ := p.coverage(t, units, 1)
		assert.Equal(t, want, printed["bleu"], units)
	}
}

func TestPassagesAreResampledAsAWhole(t *testing.T) {
	for name, row := range map[string]string{
		"multirc": `{"idx": {"paragraph": %d, "question": %d, "answer": 0}, "paragraph": "p", "question": "q",
			"answer": "a", "label": 1}`,
		"record": `{"idx": {"passage": %d, "query": %d}, "passage": "p", "query": "q", "entities": ["a"],
			"answers": ["a"]}`,
	} {
		var rows []byte
		for i := range 30 {
			rows = fmt.Appendf(rows, strings.ReplaceAll(row, "\n", "")+"\n", i/10, i)
		}
		task, err := Lookup(name)
		require.NoError(t, err)
		split, err := Load(fstest.MapFS{"val.jsonl": {Data: rows}}, task, "val", Paper)
		require.NoError(t, err)
		tally, err := split.Tally(slices.Repeat([]string{split.Eval[0].Target}, 30))
		require.NoError(t, err)
		assert.InDelta(t, 29.2, tally.Intervals().Ends["em"][0], 3, "%s: Clopper and Pearson's 3 of 3", name)

		text, err := tally.MarshalText()
		require.NoError(t, err)
		var stored Tally
		require.NoError(t, stored.UnmarshalText(text))
		assert.False(t, stored.SplitsPassages([]Task{task}))
		require.NoError(t, stored.UnmarshalText([]byte(storedTallyOfTwoRows)))
		assert.True(t, stored.SplitsPassages([]Task{task}))
	}
}
