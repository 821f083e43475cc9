package jobprocess

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/worker"
)

// marker occurs in the files of jobs, and never in their settings.
const marker = "hunter2"

// choices is a fuzz input. Each byte decides one thing, and zero selects a valid option.
type choices []byte

func choose[T any](c *choices, options ...T) T {
	if len(*c) == 0 {
		return options[0]
	}
	i := int((*c)[0]) % (2 * len(options))
	*c = (*c)[1:]
	if i >= len(options) {
		return options[0] // Half of the values are valid, so that jobs get past their first check.
	}
	return options[i]
}

// job returns settings with a task config, and writes the data to dir.
func (c *choices) job(t *testing.T, dir string) job.Settings {
	s := job.PaperSettings()
	d := dataset.TaskConfig{Name: "t", Answer: "y", ID: choose(c, "", "x", "y")}
	d.Source = choose(c, "{x} ", "{x}{y}", strings.Repeat("a ", 1000)+"{x}", "{x.0}")
	d.Source = strings.Repeat(d.Source, choose(c, 1, 2, 4, 8, 9))
	for i := range choose(c, 2, 0, 3, 2000) {
		d.Labels = append(d.Labels, dataset.Label{Data: fmt.Sprint("class", i)})
	}

	d.MultiLabel = choose(c, false, true)
	d.Holdout = choose(c, false, true)
	d.SplitColumn = choose(c, "", "", "", "x")
	d.Quoting = choose(c, "", "none")
	s.Task = "t"
	s.TaskConfigs = []dataset.TaskConfig{d}
	s.Data = dir
	modeltest.SetMethod(&s.Options, choose(c, "dpt", "pt", "lora", "head"))
	s.Head = choose(c, "auto", "lm", "linear")
	s.HeadLR = choose(c, 0, 0.005)
	s.Steps = choose[int64](c, 2, 1)
	s.Shots = choose(c, 0, 1, 1<<30)
	s.BatchSize = choose(c, 2, 1, 16)
	s.MicroBatch = choose(c, 1, 2)
	s.PromptLength = choose(c, 2, 1, 1<<24)
	s.Bottleneck = choose(c, 2, 1, 1<<24)
	s.MaxSourceLength = choose(c, 16, 1, 64)
	s.MaxTargetLength = choose(c, 8, 1, 2)
	s.LR = choose(c, 0.1, 1e-30, 1, 10, 1e3, 1e30)
	s.EvalEvery = choose[int64](c, 0, -1, 1)

	format := choose(c, "csv", "jsonl")
	for _, split := range []string{"train", "val"} {
		var file strings.Builder
		if format == "csv" {
			file.WriteString(choose(c, "x,y\n", "x,y\n", "x,y\n", marker+",y\n", "x,y,"+marker+"\n"))
		}

		for i := range choose(c, 4, 1, 0, 24) {
			x := strings.Repeat(marker+choose(c, " ", "\x1b[2J", "</s>", "\u200b"), choose(c, 1, 0, 50, 20_000))
			y := choose(c, fmt.Sprint("class", i%2), "class0,class1", marker, "", "-1")
			if format == "csv" {
				fmt.Fprintf(&file, `"%s","%s"`, x, y)
			} else {
				text, _ := json.Marshal(map[string]any{"x": choose[any](c, x, []string{x}, nil), "y": y})
				file.Write(text)
			}
			file.WriteString(choose(c, "\n", "\r\n", "\n", "\n", ","+marker+"\n", `"`+marker, "\xff"+marker+"\n"))
		}

		testutil.WriteFile(t, filepath.Join(dir, split+"."+format), []byte(file.String()))
	}

	return s
}

// startQueue runs a coordinator whose jobs may use 512 MiB, and one worker. The limit includes
// the stacks of threads, whose number depends on the load.
func startQueue(f *testing.F) coordpb.JobsClient {
	var listeners [2]net.Listener
	for i := range listeners {
		var err error
		listeners[i], err = net.Listen("tcp", "127.0.0.1:0")
		require.NoError(f, err)
	}

	addr := listeners[0].Addr().String()
	out := f.TempDir()
	logger := slog.New(slog.DiscardHandler)
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(f, err)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	f.Cleanup(func() { conn.Close(); stop(); running.Wait() })

	run := func(name string, run func() error) {
		running.Go(func() {
			err := run()
			if ctx.Err() == nil {
				panic(fmt.Sprint("the ", name, " has stopped: ", err))
			}
		})
	}

	run("coordinator", func() error {
		_, err := coordinator.Run(ctx, coordinator.Config{
			Queue: true, Nodes: 1, Listener: listeners[0], Out: out, Logger: logger,
			StartJobProcess: Starter(512<<20, logger),
		})
		return err
	})

	run("worker", func() error {
		return worker.Run(ctx, worker.Config{
			Coordinators: []string{addr}, ID: "w", Listener: listeners[1], Logger: logger,
			Options: model.Options{Threads: 1},
		})
	})

	// Like the real client, make a small call first, because a connection's first request is limited.
	jobs := coordpb.NewJobsClient(conn)
	testutil.Eventually(f, "a leader responds", func() bool {
		_, err := jobs.List(ctx, &coordpb.ListJobs{})
		return err == nil
	})

	return jobs
}

// Every job ends, the coordinator and the worker outlive it, and its status does not quote its
// files.
func FuzzQueue(f *testing.F) {
	f.Add([]byte{}, false)
	f.Add([]byte{1, 0, 3}, true)
	f.Add([]byte{1, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3}, false)
	f.Add([]byte{1, 0, 0, 1}, false)

	jobs := startQueue(f)
	submitted := 0
	f.Fuzz(func(t *testing.T, input []byte, cancel bool) {
		c := choices(input)
		request, err := c.job(t, t.TempDir()).Request()
		if err != nil {
			return
		}

		submitted++
		name := fmt.Sprint("job", submitted)
		testutil.Eventually(t, "a leader responds", func() bool {
			_, err = jobs.Submit(t.Context(), &coordpb.SubmitJob{Name: name, Settings: request})
			return status.Code(err) != codes.Unavailable
		})

		if err != nil {
			require.Equal(t, codes.InvalidArgument, status.Code(err), "submit")
			require.NotContains(t, err.Error(), marker, "submit, want an invalid argument that does not quote the data")

			t.Log(err)
			return
		}

		// The fuzzer aborts after ten seconds, so a long job is canceled, which must also end it.
		patience := 3 * time.Second
		if cancel {
			patience = 0
		}
		defer time.AfterFunc(patience, func() {
			_, _ = jobs.Cancel(t.Context(), &coordpb.CancelJob{Job: name}) // It may have ended already.
		}).Stop()

		testutil.Eventually(t, "the job ends", func() bool {
			list, err := jobs.List(t.Context(), &coordpb.ListJobs{Evaluations: true, Names: []string{name}})
			require.NoError(t, err)
			require.Len(t, list.Jobs, 1)
			require.NotContains(t, list.String(), marker, "want one job that does not quote the data")

			j := list.Jobs[0]
			if len(input) == 0 {
				require.NotEqualf(t, "failed", j.Status, "a valid job has failed: %s", j.Reason)
			}

			if j.Status == "failed" {
				t.Log(j.Reason)
			}
			return j.Status != "queued" && j.Status != "running"
		})
	})
}
