package main

import (
	"context"
	"flag"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/net/download"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker"
)

// workerOptions holds the flags of "benchhost worker".
type workerOptions struct {
	host, coord, certs string

	digest, cache string
	open          bool
	load          time.Duration

	pass, token, micro  time.Duration
	evalPass, evalToken time.Duration
	share, spread       float64
	sum                 bool
}

func (o *workerOptions) addFlags(f *flag.FlagSet) {
	f.StringVar(&o.host, "host", "", "set the worker's IP address")
	f.StringVar(&o.coord, "coord", "", "set the comma-separated addresses of the replicas")
	f.StringVar(&o.certs, "certs", "", "set the directory of the certificates")

	f.StringVar(&o.digest, "digest", "", "set the digest that the worker reports for its model")
	f.StringVar(&o.cache, "cache", "", "download the model to this directory, as a new machine would")
	f.BoolVar(&o.open, "open", false, "load the weights of the model, as a real worker does")
	f.DurationVar(&o.load, "load", 0, "set the time that the worker takes to load the model")

	f.DurationVar(&o.pass, "pass", 0, "set the fixed duration of the worker's pass")
	f.DurationVar(&o.token, "token", 0, "set the duration that each token adds to a pass")
	f.DurationVar(&o.micro, "micro", 0, "set the duration that each micro-batch adds to a pass")
	f.DurationVar(&o.evalPass, "eval-pass", 0, "set the fixed duration of a pass of an evaluation")
	f.DurationVar(&o.evalToken, "eval-token", 0, "set the duration that each token adds to that pass")
	f.Float64Var(&o.share, "share", 0, "set the share of a pass that follows the decoder's backward pass")
	f.Float64Var(&o.spread, "spread", 0, "set the deviation of the logarithm of a prompt vector's gradient")
	f.BoolVar(&o.sum, "sum", false, "sum the gradients of prompts within the pass, as a GPU does")
}

// runWorker runs a worker with mutual TLS and a delayedBackbone.
func runWorker(args []string) error {
	var o workerOptions
	flags := flag.NewFlagSet("benchhost worker", flag.ExitOnError)
	o.addFlags(flags)
	_ = flags.Parse(args) // It exits on an error.

	stem := filepath.Join(o.certs, o.host)
	files := auth.Files{Cert: stem + ".pem", Key: stem + "-key.pem", CA: filepath.Join(o.certs, "ca.pem")}
	secure, err := auth.Open(auth.Config{Files: files, Logger: slog.Default()})
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(o.host, "0"))
	if err != nil {
		return err
	}

	return worker.Run(context.Background(), worker.Config{
		Coordinators: strings.Split(o.coord, ","),
		Listener:     listener,
		Logger:       slog.Default(),
		Options:      model.Options{Threads: 1},
		Credentials: worker.Credentials{
			Coordinator:     secure.ForPeer(auth.Replica).ClientCredentials("the coordinator", false),
			AllReduceServer: secure.RequireRole(auth.Worker).ServerCredentials("the all-reduce"),
			AllReduceClient: secure.ForPeer(auth.Worker).ClientCredentials("the all-reduce peer", true),
		},
		Open:  o.openDelayed,
		Cache: &download.Cache{Dir: o.cache, Max: 1e10, Logger: slog.Default()},
	})
}
