package browser

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// hiddenScores evaluates to the number of scores in the first table that need horizontal scrolling.
const hiddenScores = `[...document.querySelector('table.scores').querySelectorAll('td span')].filter((e) =>
	!e.checkVisibility() || e.getBoundingClientRect().right > innerWidth).length`

func TestAPhoneShowsAScoreWithItsIntervalAndBaseline(t *testing.T) {
	out := filepath.Join(t.TempDir(), "run")
	require.NoError(t, train(t, out, "--steps", "2", "--eval-every", "1").Wait())
	b := open(t, pageOf(t, start(t, "dpt", "dashboard", out)))
	b.resize(390, 844)

	const tile = "document.querySelector('#figures .result')"
	b.await(shows("finished") + " && " + tile)
	text := eval[string](b, tile+".innerText")
	assert.Regexp(t, `95% interval [\d.]+ to [\d.]+\s+on 4 rows of val.*\s+.* the (majority class|untuned model)`, text)
	assert.Less(t, eval[float64](b, tile+".getBoundingClientRect().bottom"), 844.0)
	assert.False(t, eval[bool](b, tile+".matches('.good')"), "four rows prove nothing")
	b.snapshot("score")

	// A stored run may have only the tally.
	path := filepath.Join(out, "eval.jsonl")
	lines, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, regexp.MustCompile(`"\w*intervals":{.*?},`).ReplaceAll(lines, nil), 0o600))
	b.do(chromedp.Navigate(pageOf(t, start(t, "dpt", "dashboard", out))))
	b.await(tile)
	assert.Equal(t, text, eval[string](b, tile+".innerText"))
}

func TestAPhoneShowsAllScoresOfAnIncompleteSweep(t *testing.T) {
	dir := t.TempDir()
	flags := strings.Fields("--tasks cb,rte --methods dpt,pt --seeds 1,2 --steps 2 --eval-every 1")
	require.NoError(t, start(t, "dpt", slices.Concat([]string{"sweep", "--out", dir}, quick[2:], flags)...).Wait())
	runs, err := filepath.Glob(filepath.Join(dir, "runs", "*"))
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(runs[0]))
	require.NoError(t, start(t, "dpt", "report", dir).Wait())

	for name, url := range map[string]string{
		"report": "file://" + filepath.Join(dir, "report.html"),
		"sweep":  pageOf(t, start(t, "dpt", "dashboard", dir)),
	} {
		b := open(t, url)
		b.resize(390, 844)
		b.await("document.querySelector('table.scores')")
		assert.Zero(t, eval[int](b, hiddenScores), name)

		text := eval[string](b, "document.body.innerText")
		for _, want := range []string{"(1 of 2 seeds)", "(3 of 4 runs)", "Not finished: " + filepath.Base(runs[0])} {
			assert.Contains(t, text, want, name)
		}
		assert.Contains(t, text, "scores mean nothing", name)
		b.snapshot("incomplete-" + name)
	}
}

func TestPagesSayWhatHasBecomeOfTheReplicas(t *testing.T) {
	c := startCluster(t, 1, slices.Concat(demo, []string{"--steps", "100000", "--eval-every", "-1"})...)
	leader := c.leader(t)
	survivor := c.follower(leader)
	c.startWorkers(t, "red")
	own := open(t, c.pages[leader])
	own.await("document.getElementById('left') && document.querySelector('#replicas .pill.working')")
	ofDirectory := open(t, pageOf(t, start(t, "dpt", "dashboard", c.outs[survivor])))
	ofDirectory.await(shows("running"))

	for id, replica := range c.replicas {
		if id != survivor {
			replica.kill()
		}
	}
	own.await(textOf("gone") + ".includes('majority of its replicas') && !document.getElementById('gone').hidden")
	assert.NotContains(t, eval[string](own, textOf("replicas")), "leader")
	assert.NotContains(t, eval[string](own, textOf("summary")), "left")
	own.snapshot("dead-leader")

	ofDirectory.await(shows("unknown") + " && " + textOf("head") + ".includes('majority')")
	ofDirectory.snapshot("lost-majority")
}
