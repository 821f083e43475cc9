package browser

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	hostile = `<img src=x onerror=alert(1)>`
	step    = `Number(document.getElementById('step')?.value)`
	// picture evaluates to a hash of the loss chart.
	picture = `(() => {
		const c = document.querySelector('#loss canvas');
		if (!c) return 0;
		const data = c.getContext('2d').getImageData(0, 0, c.width, c.height).data;
		let sum = 0;
		for (let i = 0; i < data.length; i++) sum = (sum * 31 + data[i]) % 1000003;
		return sum;
	})()`
)

// demo holds the flags of a short job on the embedded model.
var demo = strings.Fields("--task cb --prompt-length 20 --steps 60 --eval-every 10 --max-target-length 8")

// shows returns an expression that checks the displayed status.
func shows(status string) string {
	return fmt.Sprintf("document.querySelector('h1 .pill')?.textContent === %q", status)
}

// The tests of this file wait only for stable conditions, so they do not depend on the machine's speed.

// The page that a follower serves of a finished job matches its output files.
func TestPageMatchesTheFiles(t *testing.T) {
	c := startCluster(t, 3, append(demo, "--steps", "30", "--eval-every", "15")...)
	leader := c.leader(t)
	from := c.follower(leader)

	b := open(t, c.pages[from])
	broken := open(t, fault(dropSteps).inject(t, c.pages[from]))
	for _, tab := range []*tab{b, broken} {
		tab.await("document.querySelector('#live.on')")
	}

	c.startWorkers(t, "red", "green", "blue")
	b.await(shows("finished") + " && window.charts.loss?.data[0].at(-1) === 30")
	await(t, "the leader's outputs", func() bool { return strings.Contains(c.replicas[leader].log.String(), "Done: ") })
	first := recordOf(t, c.outs[leader])
	for _, problem := range first.problems(b) {
		assert.Fail(t, problem)
	}

	// The checks detect injected faults.
	expect := func(fault, want string, problems []string) {
		t.Helper()
		assert.Containsf(t, strings.Join(problems, "\n"), want, "%s: the test finds", fault)
	}
	broken.await(shows("finished"))
	expect("a lost event", "the chart loss draws", first.problems(broken))
	broken.do(chromedp.Navigate(replace("tokens/s", "tokens/min").inject(t, c.pages[from])))
	broken.await("window.charts.loss")
	expect("a wrong unit", "Speed is", first.problems(broken))
	b.mustBeQuiet()
}

// TestDashboard watches a job from a follower while workers and the leader crash.
func TestDashboard(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, append(demo, "--steps", "100000", "--eval-every", "-1")...)
	leader := c.leader(t)
	from := c.follower(leader)
	b := open(t, c.pages[from])
	c.startWorkers(t, "red", "green", hostile)

	b.await(hostileText)
	assert.False(t, eval[bool](b, "!!"+hostileElement), "the hostile name has become an element")

	// That check detects an injected fault.
	broken := open(t, replace("&lt;img", "<img").inject(t, c.pages[from]))
	broken.await(hostileElement)

	// The page updates its charts.
	b.await(shows("running") + " && " + step + " > 2 && window.charts.loss")
	before := eval[float64](b, picture)
	b.await(fmt.Sprintf("%s !== %v", picture, before))

	// A worker crashes and rejoins.
	const green = `document.querySelector('.lane[data-worker="green"]')`
	c.workers["green"].kill()
	b.await(green + "?.querySelector('.mark.left')")
	b.await(`window.labels.has('worker lost')`)
	assert.Less(t, eval[float64](b, green+".getBoundingClientRect().bottom"), 720.0, "the timeline needs scrolling")
	c.startWorkers(t, "green")
	b.await("(" + green + "?.innerHTML.match(/mark (joined|left)/g) ?? []).at(-1) === 'mark joined'")

	// Keyboard shortcuts work, and zooming loads more detail.
	b.await(step + " > 20")
	b.do(chromedp.KeyEvent("l"), chromedp.KeyEvent("+"))
	b.await(`document.getElementById('log').ariaPressed === 'true'`)
	b.await(`window.charts.loss.scales.x.min > 0`)
	b.await(`performance.getEntriesByType('resource').some((e) => e.name.includes('/steps?'))`)
	b.do(chromedp.KeyEvent("0"))
	b.await(`window.charts.loss.scales.x.min === 0`)

	// The page fits a phone without horizontal scrolling.
	b.resize(390, 844)
	b.await("document.documentElement.scrollWidth <= 390")
	b.resize(1280, 900)

	// The page survives a leader crash.
	eval[any](b, "void (window.sameDocument = true)")
	at := eval[float64](b, step)
	now := c.leader(t)
	if now != from { // An election may have changed the leader.
		leader = now
	}
	c.replicas[leader].kill()
	b.await(fmt.Sprintf("%s > %v", step, at+12))
	b.await(`document.querySelector('#replicas .pill.failed')`)
	if leader == now {
		b.await(`window.labels.has('new leader')`)
	}
	assert.NotRegexp(t, transportError, eval[string](b, "document.body.innerText"))
	b.snapshot("failover")
	assert.True(t, eval[bool](b, "window.sameDocument === true"), "the page was loaded again")
	b.mustBeQuiet()
}

const transportError = `context canceled|rpc error|transport|dial tcp`

// After a job has ended and its coordinator has exited, every page says only that.
func TestEndOfJob(t *testing.T) {
	addr := freeAddresses(t, 1)[0]
	coordinator := start(t, "dpt-coord", append(demo, "--steps", "10", "--eval-every", "5", "--max-eval-samples", "6",
		"--batch-size", "4", "--nodes", "2", "--dashboard", "--listen", addr, "--out", t.TempDir())...)
	own := open(t, pageOf(t, coordinator))
	own.await(`document.querySelector('h1 .pill.waiting')`)

	url := pageOf(t, start(t, "dpt", "dashboard", "--coord", addr))
	remote := open(t, url)
	remote.await(`document.querySelector('#live.on')`)

	for range 2 {
		start(t, "dpt-worker", "--coord", addr, "--threads", "1")
	}
	require.NoError(t, coordinator.Wait())

	check := func(b *tab) {
		b.await(`document.getElementById('live').textContent === 'ended'`)
		b.await(`document.getElementById('score-legend').textContent.includes('untuned')`)
		pills := eval[[]string](b, `[...document.querySelectorAll('.pill')].map((e) => e.textContent)`)
		assert.Equal(t, []string{"finished"}, pills)
		assert.NotRegexp(t, transportError+"|Evaluating|Reconnecting", eval[string](b, "document.body.innerText"))
	}
	check(own)
	check(remote)
	remote.do(chromedp.Navigate(url))
	check(remote)
	remote.snapshot("end")
}
