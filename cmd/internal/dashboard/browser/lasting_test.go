package browser

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// tiny holds the flags of a job with the fastest steps.
var tiny = strings.Fields("--task cb --batch-size 1 --prompt-length 1 --bottleneck 1 --max-source-length 4 " +
	"--max-target-length 4 --eval-every -1 --commit-every 20")

const lossCurves = "window.charts.loss.data"

// assertEqualsAFreshPage waits until a page has the curves of a fresh one, and compares their texts.
func assertEqualsAFreshPage(b *tab, url string, steps int) {
	fresh := open(b.t, url)
	fresh.await(fmt.Sprintf("%s === %d", lastDrawn, steps))
	b.await(fmt.Sprintf("JSON.stringify(%s) === %q", lossCurves, eval[string](fresh, "JSON.stringify("+lossCurves+")")))
	for _, id := range []string{"live", "head", "summary", "figures", "loss-legend", "events"} {
		assert.Equal(b.t, eval[string](fresh, textOf(id)), eval[string](b, textOf(id)), id)
	}
}

func TestPageOfALongRunEqualsAFreshOne(t *testing.T) {
	t.Parallel()
	const steps = 7000
	addr := freeAddresses(t, 1)[0]
	out := t.TempDir()
	coordinator := start(t, "dpt-coord", append(tiny, "--steps", fmt.Sprint(steps), "--stay", "--dashboard",
		"--listen", addr, "--out", out)...)
	url := pageOf(t, coordinator)
	b := open(t, url)
	b.await("document.querySelector('#live.on')")
	start(t, "dpt-worker", "--coord", addr, "--threads", "1")

	// The points stay spread over all steps while the job runs.
	b.await(lastDrawn + " > 6200")
	assert.Less(t, eval[float64](b, "Math.max(..."+lossCurves+"[0].map((x, i, all) => x - (all[i - 1] ?? 0)))"), 10.0)

	b.await(shows("finished"))
	assertEqualsAFreshPage(b, url, steps)

	// The drawn average is that of all steps, apart from the error of sampling them.
	var sum, weight float64
	average := map[float64]float64{}
	for _, s := range recordOf(t, out).steps {
		sum = sum*(1-50.0/steps) + s.Loss
		weight = weight*(1-50.0/steps) + 1
		average[s.Step] = sum / weight
	}
	curves := eval[[][]float64](b, lossCurves)
	for i := 400; i < len(curves[0]); i += 400 {
		assert.InEpsilon(t, average[curves[0][i]], curves[2][i], 0.35, "step %v", curves[0][i])
	}

	// Zooming needs no server.
	coordinator.kill()
	b.do(chromedp.KeyEvent("+"))
	b.await("window.charts.loss.scales.x.min > 0")
	b.settle()
	assert.Equal(t, "ended", eval[string](b, textOf("live")))
}

func TestPageOfAKilledLeadersDirectoryFollowsTheJob(t *testing.T) {
	t.Parallel()
	const steps = 300
	c := startCluster(t, 1, append(tiny, "--steps", fmt.Sprint(steps), "--batch-size", "16", "--commit-every", "1")...)
	leader := c.leader(t)
	await(t, "job.json", func() bool { return start(t, "dpt", "status", c.outs[leader]).Wait() == nil })
	url := pageOf(t, start(t, "dpt", "dashboard", c.outs[leader]))
	b := open(t, url)
	b.await("document.querySelector('#live.on') && document.getElementById('step')")

	c.replicas[leader].kill()
	c.startWorkers(t, "red")
	b.await(shows("finished") + " && " + lastDrawn + fmt.Sprint(" === ", steps))
	b.await(textOf("events") + ".includes('was lost')")
	files := recordOf(t, c.outs[c.follower(leader)])
	assert.Equal(t, files.steps[steps-1].Loss, eval[float64](b, "Number(document.getElementById('last-loss').value)"))

	// The result outlasts the other replicas, on this page and on a new one.
	for _, p := range c.replicas {
		p.kill()
	}
	assertEqualsAFreshPage(b, url, steps)
	assert.Equal(t, "ended", eval[string](b, textOf("live")))

	// A dashboard that has never reached them says where the result may be.
	b.do(chromedp.Navigate(pageOf(t, start(t, "dpt", "dashboard", c.outs[leader]))))
	b.await(textOf("live") + " === 'stopped' && " + textOf("head") + ".includes('their directories have the result')")
}

func TestReportFitsADesktopAndSortsCounts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, start(t, "dpt", append(strings.Fields("sweep --tasks cb,rte --methods dpt,pt,lora --seeds 1,2 "+
		"--steps 2 --eval-every 1 --prompt-length 2 --bottleneck 1 --batch-size 1 --max-source-length 16 "+
		"--max-target-length 4 --max-eval-samples 6 --threads 1"), "--out", dir)...).Wait())

	b := open(t, "file://"+filepath.Join(dir, "report.html"))
	assert.True(t, eval[bool](b, "(e => e.scrollWidth <= e.clientWidth)(document.querySelector('.scroll'))"))
	b.snapshot("report")

	eval[any](b, "void document.querySelectorAll('thead button')[1].click()")
	counts := eval[[]string](b, `[...document.querySelector('tbody').rows]
		.map((row) => row.cells[1]?.innerText.trim()).filter(Boolean)`)
	assert.Regexp(t, `^\d+K( \d+K?)* \d+$`, strings.Join(counts, " "))
}
