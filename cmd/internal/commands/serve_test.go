package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

// newTaskPrompt is newAdapter for a task.
func newTaskPrompt(t *testing.T, name string) adapter.File {
	t.Helper()
	task, err := dataset.Lookup(name)
	require.NoError(t, err)
	p := cmdtest.NewPrompt(t)
	p.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	return p
}

// The server's outputs must be byte-identical to those of dpt predict.
func TestServeMatchesPredict(t *testing.T) {
	testutil.Watchdog(t)
	dir := t.TempDir()
	cb := cmdtest.WritePrompt(t, dir, "cb.safetensors", newTaskPrompt(t, "cb"))
	cmdtest.WritePrompt(t, dir, "copa.safetensors", cmdtest.NewPrompt(t))

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var log testutil.Output
	ended := make(chan int, 1)
	args := []string{"serve", "--model", cmdtest.ModelDir, "--adapter", "named=" + cb, "--adapter-dir", dir,
		"--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--max-target-length", "5"}
	go func() {
		defer log.End()
		ended <- cli.Run(ctx, cmdtest.Root(), args,
			cli.IO{In: strings.NewReader(""), Out: io.Discard, Err: &log})
	}()
	require.Truef(t, log.Await("serving adapters"), "it does not serve: %s", log.String())

	url := regexp.MustCompile(`msg="serving adapters" address=(\S+)`).FindStringSubmatch(log.String())[1]
	port := regexp.MustCompile(`msg="serving health.*" address=(\S+)`).FindStringSubmatch(log.String())[1]

	row := `{"premise":"Gus <knows> that Jane sang.","hypothesis":"Jane sang."}`
	for _, test := range []struct{ path, adapter, input, search, flags string }{
		{"v1/classify", "named", row, "", ""},
		{"v1/classify", "cb", row, "", ""},
		{"v1/generate", "cb", `"Jane sang."`, "", ""},
		{"v1/generate", "copa", `{"source":"Jane sang."}`, "", ""},
		{"v1/generate", "copa", `"Jane sang."`, `"num_beams":3,"length_penalty":0.5,"early_stopping":true,`,
			"--num-beams=3 --length-penalty=0.5 --early-stopping=true"},
		{"v1/generate", "copa", `"Jane sang."`, `"do_sample":true,"top_k":9,"top_p":0.9,"temperature":2,"seed":7,`,
			"--do-sample --top-k=9 --top-p=0.9 --temperature=2 --seed=7"},
	} {
		body := fmt.Sprintf(`{%s"adapter":%q,"inputs":[%s]}`, test.search, test.adapter, test.input)
		res, err := http.Post(url+test.path, "application/json", strings.NewReader(body))
		require.NoError(t, err)
		var resp struct{ Outputs []json.RawMessage }
		err = json.NewDecoder(res.Body).Decode(&resp)
		_ = res.Body.Close()
		require.NoError(t, err, test.path)
		require.Len(t, resp.Outputs, 1, test.path)

		file := filepath.Join(dir, strings.Replace(test.adapter, "named", "cb", 1)+".safetensors")
		want := cmdtest.MustRun(t, strings.NewReader(test.input), append([]string{"predict", "--adapter", file,
			"--max-target-length", "5"}, strings.Fields(test.flags)...)...)
		assert.Truef(t, bytes.Equal(append(resp.Outputs[0], '\n'), []byte(want)),
			"%s %s: served %s, predicted %s", test.path, test.adapter, resp.Outputs[0], want)
	}

	res, err := http.Get(port + "/metrics")
	require.NoError(t, err)
	metrics, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	require.NoError(t, err, "metrics")
	assert.Contains(t, string(metrics), "dpt_serve_adapters 3\n", "metrics lack the 3 adapters")

	stop()
	assert.Zero(t, <-ended, log.String())
}

func TestServeRequiresAdapters(t *testing.T) {
	for _, test := range []struct{ args, want string }{
		{"serve", "no adapter specified"},
		{"serve --adapter x", "found no name, want NAME=PATH"},
		{"serve --adapter-dir . --listen 0.0.0.0:0", "non-loopback address without TLS"},
		{"serve --adapter a/b=x", `invalid adapter name "a/b"`},
	} {
		code, _, errs := cmdtest.RunExact(t, nil, strings.Fields(test.args)...)
		assert.Equalf(t, cli.ExitUsage, code, "dpt %s, %s", test.args, errs)
		assert.Containsf(t, errs, test.want, "dpt %s", test.args)
	}
}
