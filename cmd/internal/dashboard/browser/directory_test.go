package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// quick holds the flags of a job whose steps take milliseconds.
var quick = strings.Fields("--task cb --prompt-length 2 --batch-size 1 --max-source-length 16 --max-target-length 4 " +
	"--max-eval-samples 4 --nodes 1 --threads 1")

func train(t *testing.T, out string, flags ...string) *process {
	return start(t, "dpt", slices.Concat([]string{"train", "--out", out}, quick, flags)...)
}

func textOf(id string) string { return "document.getElementById('" + id + "').innerText" }

const lastDrawn = "window.charts.loss?.data[0].at(-1)"

// One page follows a directory while its job is interrupted, resumed and replaced.
func TestPageFollowsADirectory(t *testing.T) {
	out := filepath.Join(t.TempDir(), "run")
	endless := []string{"--steps", "1000000", "--eval-every", "1000000"}
	job := train(t, out, endless...)
	await(t, "job.json", func() bool {
		_, err := os.Stat(filepath.Join(out, "job.json"))
		return err == nil
	})
	b := open(t, pageOf(t, start(t, "dpt", "dashboard", out)))
	const hasWorker = "document.querySelector('#workers tbody tr')"
	b.await(shows("running") + " && " + hasWorker + " && " + lastDrawn + " > 40")

	require.NoError(t, job.Process.Signal(syscall.SIGSTOP))
	b.await(textOf("live") + " === 'reconnecting…' && " + textOf("head") + ".includes('no connection')")
	require.NoError(t, job.Process.Signal(syscall.SIGCONT))
	b.await(textOf("live") + " === 'live'")

	stop := func() {
		require.NoError(t, job.Process.Signal(os.Interrupt))
		_ = job.Wait()
		b.await(shows("stopped") + " && !" + hasWorker)
	}
	stop()
	job = train(t, out, endless...)
	b.await(shows("running") + " && " + hasWorker)
	stop()

	other := train(t, out, "--steps", "120", "--eval-every", "60", "--max-eval-samples", "0", "--overwrite")
	require.NoError(t, other.Wait())
	b.await(shows("finished") + " && " + lastDrawn + " === 120")
	files := recordOf(t, out)
	assert.Empty(t, files.problems(b))

	// The cursor reads the step's own loss, and the average has a name.
	eval[any](b, "void window.charts.loss.setCursor({left: window.charts.loss.valToPos(35, 'x'), top: 9})")
	legend := regexp.MustCompile(`^step 35:\s+training (\S+)\s+moving average \S+`)
	found := legend.FindStringSubmatch(eval[string](b, textOf("loss-legend")))
	require.NotNil(t, found)
	shown, _ := strconv.ParseFloat(found[1], 64)
	assert.InEpsilon(t, files.steps[34].Loss, shown, 0.001)

	b.do(chromedp.KeyEvent("+"))
	b.await(textOf("lr-legend") + ".startsWith('step 90:')")
	b.mustBeQuiet()
}

func TestDirectoryWithASweepOnAPhone(t *testing.T) {
	dir := t.TempDir()
	sweep := filepath.Join(dir, "sweep")
	err := start(t, "dpt", slices.Concat([]string{"sweep", "--out", sweep}, quick, strings.Fields(
		"--methods dpt,lora --lrs lora=1e30 --max-grad-norm 0 --seeds 1,2 --steps 4 --eval-every 2"))...).Wait()
	require.Error(t, err, "LoRA diverges")
	require.NoError(t, train(t, filepath.Join(dir, "newest"), "--steps", "2", "--metric-for-best", "loss").Wait())
	require.NoError(t, os.Mkdir(filepath.Join(dir, "zz"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "zz", "job.json"), []byte("{"), 0o600))

	// The link is on another site, as in a notebook.
	url := pageOf(t, start(t, "dpt", "dashboard", dir))
	notebook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "<!doctype html><a href=%q>open</a>", url)
	}))
	defer notebook.Close()
	b := open(t, strings.Replace(notebook.URL, "127.0.0.1", "localhost", 1))
	eval[any](b, "void document.querySelector('a').click()")
	await(t, "the dashboard", func() bool { // Evaluating fails while the page navigates.
		title, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		return title != "" && title != "open"
	})
	require.NotContains(t, eval[string](b, "document.body.innerText"), "invalid key")
	b.await("document.title === 'newest · dpt'")

	runs := eval[string](b, textOf("jobs"))
	assert.Equal(t, 4, strings.Count(runs, "sweep/runs/"))
	assert.Regexp(t, `newest\s+finished\s+2 / 2\s+accuracy \d`, runs)
	assert.Regexp(t, `zz\s+unreadable .*job.json`, runs)
	b.snapshot("directory")

	b.resize(390, 844)
	for _, id := range []string{"jobs", "evaluations"} {
		widths := eval[[]int](b, "(e => [e.scrollWidth, e.clientWidth])(document.querySelector('#"+id+" .scroll'))")
		assert.LessOrEqual(t, widths[0], widths[1], id)
	}

	b.do(chromedp.Navigate(pageOf(t, start(t, "dpt", "dashboard", sweep))))
	b.await(textOf("grids") + ".includes('seed2 failed: ')")
	assert.LessOrEqual(t, eval[float64](b,
		"document.querySelector('#grids table').getBoundingClientRect().right"), 390.0)
	if *screens != "" {
		b.screen("sweep-phone", "light", 390, 844)
	}
}

func TestPageSaysWhyItIsOutOfDate(t *testing.T) {
	t.Parallel()
	addr := freeAddresses(t, 2)
	coordinator := start(t, "dpt-coord", append(demo, "--listen", addr[0], "--out", t.TempDir())...)
	await(t, "the coordinator", func() bool { return start(t, "dpt", "status", "--coord", addr[0]).Wait() == nil })
	dashboard := start(t, "dpt", "dashboard", "--coord", addr[0], "--listen", addr[1])
	b := open(t, pageOf(t, dashboard))
	const isLive = "document.querySelector('#live.on')"
	b.await(isLive + " && document.getElementById('step')")

	for p, notice := range map[*process]string{
		coordinator: textOf("head") + ".includes('does not respond')",
		dashboard:   "!document.getElementById('gone').hidden",
	} {
		require.NoError(t, p.Process.Signal(syscall.SIGSTOP))
		b.await(notice)
		require.NoError(t, p.Process.Signal(syscall.SIGCONT))
		b.await(isLive + " && !(" + notice + ")")
	}

	dashboard.kill()
	b.await("!document.getElementById('gone').hidden")
	start(t, "dpt", "dashboard", "--coord", addr[0], "--listen", addr[1])
	b.await("!document.getElementById('locked').hidden")
}
