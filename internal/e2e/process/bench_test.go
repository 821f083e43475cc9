package process

import (
	"encoding/json"
	"flag"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker"
)

var (
	benchRole  = flag.String("bench.role", "", "run as the cluster benchmark's router or worker")
	benchDelay = flag.Duration("bench.delay", 0, "set the router's one-way delay or the duration of a micro-batch")
	benchHosts = flag.Int("bench.hosts", 0, "set the router's number of hosts")
	benchLoss  = flag.Float64("bench.loss", 0, "set the share of packets that the router drops")
	benchNAT   = flag.Int("bench.nat", 0, "drop inbound connections to this many of the last hosts")
	benchHost  = flag.String("bench.host", "", "set the worker's IP address")
	benchCoord = flag.String("bench.coord", "", "set the comma-separated addresses of the replicas")
	benchCerts = flag.String("bench.certs", "", "set the directory of the certificates")
)

// TestBenchmarkHelper is a helper process of internal/scripts/bench/cluster.py.
func TestBenchmarkHelper(t *testing.T) {
	switch *benchRole {
	case "router":
		runRouter(t)
	case "worker":
		runDelayedWorker(t)
	default:
		t.Skip("only the cluster benchmark runs this helper")
	}
}

// runRouter prints the paths of the hosts' network namespaces as JSON, and routes packets between
// them until standard input is closed.
func runRouter(t *testing.T) {
	nw := newNetwork(t, *benchHosts)
	var namespaces []string
	for i, h := range nw.hosts {
		nw.set(h, true, false, link{delay: *benchDelay, loss: *benchLoss, noInbound: i >= *benchHosts-*benchNAT})
		done := make(chan error)
		h.run <- func() {
			thread, err := filepath.EvalSymlinks("/proc/thread-self")
			namespaces = append(namespaces, filepath.Join(thread, "ns", "net"))
			done <- err
		}
		require.NoError(t, <-done)
	}

	require.NoError(t, json.NewEncoder(os.Stdout).Encode(namespaces))
	_, err := io.Copy(io.Discard, os.Stdin)
	require.NoError(t, err)
}

// runDelayedWorker runs a worker with mutual TLS and a delayedBackbone.
func runDelayedWorker(t *testing.T) {
	stem := filepath.Join(*benchCerts, *benchHost)
	files := auth.Files{Cert: stem + ".pem", Key: stem + "-key.pem", CA: filepath.Join(*benchCerts, "ca.pem")}
	secure, err := auth.Open(auth.Config{Files: files, Logger: slog.Default()})
	require.NoError(t, err)
	listener, err := net.Listen("tcp", net.JoinHostPort(*benchHost, "0"))
	require.NoError(t, err)

	err = worker.Run(t.Context(), worker.Config{
		Coordinators: strings.Split(*benchCoord, ","),
		Listener:     listener,
		Logger:       slog.Default(),
		Options:      model.Options{Threads: 1},
		Credentials: worker.Credentials{
			Coordinator:     secure.ForPeer(auth.Replica).ClientCredentials("the coordinator", false),
			AllReduceServer: secure.RequireRole(auth.Worker).ServerCredentials("the all-reduce"),
			AllReduceClient: secure.ForPeer(auth.Worker).ClientCredentials("the all-reduce peer", true),
		},
		Open: func(dir string, options model.Options) (worker.Backbone, error) {
			b, err := model.Load(tiny.Opener(dir), options)
			return delayedBackbone{b, *benchDelay}, err
		},
	})
	require.NoError(t, err)
}

// delayedBackbone replaces T5's forward and backward passes with a fixed delay per micro-batch.
type delayedBackbone struct {
	worker.Backbone
	delay time.Duration
}

// LossGrads returns dense gradients that depend on the prompt and the examples, so that a lost or
// repeated micro-batch changes the final state.
func (b delayedBackbone) LossGrads(w adapter.Weights, microBatches [][]model.Pair) (
	[]model.Result, [][]float32, error,
) {
	done := time.After(time.Duration(len(microBatches)) * b.delay)
	results := make([]model.Result, len(microBatches))
	grads := make([][]float32, len(microBatches))
	for i, pairs := range microBatches {
		var hash uint8
		for _, p := range pairs {
			results[i].Tokens += len(p.Target)
			for _, token := range p.Source {
				hash = 31*hash + uint8(token)
			}
		}

		grad := make([]float32, len(w.Prompt))
		target := float32(hash) / 256
		for k, v := range w.Prompt {
			grad[k] = v - target
		}

		results[i].Loss = 1
		grads[i] = grad
	}

	<-done
	return results, grads, nil
}
