package browser

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// tab is a page in a browser.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu     sync.Mutex
	errors []string
}

// keepCharts exposes the uPlot instances in window.charts by element ID, and the text that they
// draw in window.labels.
const keepCharts = `
	window.charts = {};
	window.labels = new Set();
	const { fillText } = CanvasRenderingContext2D.prototype;
	CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) {
		window.labels.add(String(text).trim());
		fillText.call(this, text, ...rest);
	};
	let real;
	Object.defineProperty(window, 'uPlot', {
		configurable: true,
		get: () => real,
		set: (uPlot) => {
			real = new Proxy(uPlot, { construct(target, args) {
				const chart = new target(...args);
				window.charts[args[2].id] = chart;
				return chart;
			} });
		},
	});`

// open opens a page in a browser of its own.
func open(t *testing.T, url string) *tab {
	t.Helper()
	path := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if found, err := exec.LookPath(name); err == nil {
			path = found
			break
		}
	}
	require.NotEmpty(t, path, "Chromium is not on PATH; install it")

	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(path),
		chromedp.WSURLReadTimeout(hangTimeout),
		chromedp.Flag("disable-component-update", true),
	)

	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // The sandbox does not run as root.
	}
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	b := &tab{t: t, ctx: ctx}
	b.do(chromedp.EmulateViewport(1280, 900))
	require.NoError(t, chromedp.Listen(ctx, b.listen))

	call(b, log.Enable, cdp.Empty{})
	call(b, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: keepCharts})
	b.do(chromedp.Navigate(url))
	return b
}

func (b *tab) do(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	require.NoError(b.t, chromedp.Do(b.ctx, actions...))
}

func call[P, R any](b *tab, command cdp.Command[P, R], p P) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, command, p)
	require.NoError(b.t, err)
}

// listen collects page errors and accepts confirmation dialogs. Any other dialog indicates script
// injection.
func (b *tab) listen(event any) {
	bad := ""
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		bad = "an exception: " + e.ExceptionDetails.Text
		if x := e.ExceptionDetails.Exception; x != nil {
			bad += " " + x.Description
		}
	case *log.EventEntryAdded:
		if e.Entry.Level == log.EntryLevelError {
			bad = fmt.Sprintf("an error: %s %s", e.Entry.Text, e.Entry.URL)
		}
	case *page.EventJavascriptDialogOpening:
		if !strings.HasPrefix(e.Message, "Cancel job ") {
			bad = "a dialog: " + e.Message
		}
		go func() {
			_, _ = chromedp.Call(b.ctx, page.HandleJavaScriptDialog, page.HandleJavaScriptDialogParams{Accept: true})
		}()
	}

	if bad != "" {
		b.mu.Lock()
		b.errors = append(b.errors, bad)
		b.mu.Unlock()
	}
}

// mustBeQuiet fails on page errors, except for the expected 400 and 503 responses.
func (b *tab) mustBeQuiet() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, text := range b.errors {
		assert.Regexp(b.t, "status of (400|503)", text, "the page logged an error")
	}
}

// eval evaluates an expression in the page and awaits it if it is a promise.
func eval[T any](b *tab, expression string) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	require.NoError(b.t, err, expression)
	return v
}

// await waits until an expression is true in the page.
func (b *tab) await(expression string) {
	b.t.Helper()
	await(b.t, expression, func() bool { return eval[bool](b, "!!("+expression+")") })
}

// resize changes the viewport and waits until the page has the new width. The page runs in another
// process than the one that answers the command.
func (b *tab) resize(width, height int64) {
	b.t.Helper()
	b.do(chromedp.EmulateViewport(width, height))
	b.await(fmt.Sprintf("matchMedia('(width: %dpx)').matches", width))
}

// settle waits two animation frames, so that pending updates are painted.
func (b *tab) settle() {
	b.t.Helper()
	eval[any](b, "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done(null))))")
}
