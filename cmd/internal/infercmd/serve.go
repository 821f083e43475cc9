package infercmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
	"github.com/dptune/dpt/model/serving/httpapi"
)

// serveFlags are the flags of dpt serve.
type serveFlags struct {
	pipelineFlags
	flags.Coordinator // of --follow, and the TLS files of all ports
	prompts           []string
	promptDir         string
	follow            []string

	listen    string
	tokens    string
	timeout   time.Duration
	stopGrace time.Duration
	maxBody   int
	limits    serving.Limits

	http flags.HTTP
	log  cli.Log
}

func newServeFlags() *serveFlags {
	return &serveFlags{
		listen:    "127.0.0.1:8080",
		timeout:   time.Minute,
		stopGrace: 30 * time.Second,
		maxBody:   1 << 20,
		limits:    serving.Limits{Waiting: 1024, Batch: 64},
		log:       cli.DefaultLog(),
	}
}

func (f *serveFlags) command() *cli.Command {
	cmd := cli.NewCommand("dpt serve", "--model DIR --prompt NAME=PATH ... [--prompt-dir DIR] [--follow ADDRESS]",
		"Answers over HTTP with one model and any number of prompts. Requests for different prompts are answered "+
			"together. An answer has the bits of dpt predict.")
	cmd.Notes = "A prompt is read again when its file changes, and a request that is under way keeps the one it " +
		"has. In --prompt-dir, a prompt is NAME.safetensors, a PEFT adapter's directory NAME, or the output " +
		"directory NAME of a run, whose best prompt so far is served while it trains.\n\n" +
		"Without TLS the port is for this machine only, unless --insecure says otherwise. With TLS a client needs a " +
		"certificate with the role user or, with --token-file, one of the tokens."
	cmd.Examples = []cli.Example{
		{Command: "dpt serve --model ./t5-large --prompt cb=runs/cb/prompt.safetensors --prompt-dir runs"},
		{Text: "Ask it:", Command: `curl localhost:8080/v1/classify -d '{"prompt": "cb", "inputs": ` +
			`[{"premise": "It rains.", "hypothesis": "It is wet."}]}'`},
	}
	f.bindModel(cmd)
	g := cmd.Group("Prompts")
	g.Strings(&f.prompts, "prompt", "serve a prompt under a name, as `NAME=PATH`: prompt.safetensors of a run, "+
		"or a PEFT adapter's directory or weights; may be repeated", checkNamedPrompt)
	g.String(&f.promptDir, "prompt-dir", "serve all prompts in `DIR` under their names there", cli.ExistingDir)
	g.Strings(&f.follow, "follow", "serve the best prompt so far of the job that the coordinator at `ADDRESS,...` "+
		"runs, under the job's name, or the task's", cli.HostPort)
	g = cmd.Group("Server")
	g.String(&f.listen, "listen", "`ADDRESS` to answer on; port 0 picks a free one", cli.HostPort)
	g.String(&f.tokens, "token-file", "`FILE` with a token on each line: a client names one of them", cli.ExistingFile)
	g.Duration(&f.timeout, "timeout", "longest time from a request to its answer", cli.AtLeast(time.Millisecond))
	g.Duration(&f.stopGrace, "stop-grace", "time for requests that are under way when the server is asked to stop",
		cli.AtLeast(time.Duration(0)))
	g.Int(&f.maxBody, "max-request-size", "longest request in bytes", cli.AtLeast(1))
	g.Int(&f.limits.Waiting, "max-waiting", "most inputs that wait; further ones are told to come again",
		cli.AtLeast(1))
	g.Int(&f.limits.Batch, "max-batch", "most inputs that are answered together", cli.AtLeast(1))
	f.bindLengths(cmd)
	f.http.Bind(cmd.Group("Health and metrics"))
	f.Security.Bind(cmd.Group("Security"))
	f.log.Bind(cmd.Group("Logging"))
	return cmd
}

// checkNamedPrompt checks for NAME=PATH.
func checkNamedPrompt(v string) error {
	name, path, ok := strings.Cut(v, "=")
	if !ok {
		return errors.New("found no name, want NAME=PATH")
	}
	if err := httpapi.CheckName(name); err != nil {
		return err
	}
	return models.CheckPrompt(path)
}

// check checks the flags together.
func (f *serveFlags) check(cmd *cli.Command) error {
	if len(f.prompts) == 0 && f.promptDir == "" && len(f.follow) == 0 {
		return cmd.Usagef("no prompt is named, want --prompt NAME=PATH, --prompt-dir DIR or --follow ADDRESS")
	}
	if err := f.pipelineFlags.check(cmd); err != nil {
		return err
	}
	addresses := []flags.Address{{Flag: "listen", Addr: f.listen}}
	for _, a := range f.follow {
		addresses = append(addresses, flags.Address{Flag: "follow", Addr: a})
	}
	if err := f.Security.Check(cmd, addresses...); err != nil {
		return err
	}
	return f.http.Check(cmd, &f.Security)
}

// named are the prompts of --prompt: paths by name.
func (f *serveFlags) named(cmd *cli.Command) (map[string]string, error) {
	named := map[string]string{}
	for _, v := range f.prompts {
		name, path, _ := strings.Cut(v, "=")
		if named[name] != "" {
			return nil, cmd.Usagef("--prompt: found the name %s twice, want each once", name)
		}
		named[name] = filepath.Clean(path)
	}
	return named, nil
}

// serveGCPercent is the garbage collector's pace in a server.
const serveGCPercent = 20

// Serve returns the "dpt serve" command.
func Serve() *cli.Command {
	f := newServeFlags()
	cmd := f.command()
	cmd.Short = "Serve prompts over HTTP"
	cmd.Run = func(ctx context.Context, std cli.IO) (err error) {
		if err := f.check(cmd); err != nil {
			return err
		}
		named, err := f.named(cmd)
		if err != nil {
			return err
		}
		logger := f.log.Logger(std.Err)
		secure, err := f.Security.Open(logger)
		if err != nil {
			return err
		}
		var tokens *httpapi.Tokens
		if f.tokens != "" {
			if tokens, err = httpapi.ReadTokens(f.tokens); err != nil {
				return err
			}
		}

		// The ports come first: a wrong address costs no loading, and probes see a process that loads.
		port, err := f.http.Open("dpt-serve", secure, &f.Security, logger)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, port.Close()) }()
		var state atomic.Pointer[string] // what is awaited; nil once requests are answered
		await := func(what string) { state.Store(&what) }
		await("loading the model")
		port.AddCheck("prompts", func() error {
			if what := state.Load(); what != nil {
				return errors.New(*what)
			}
			return nil
		})
		listener, err := net.Listen("tcp", f.listen)
		if err != nil {
			return fmt.Errorf("--listen %s: %w", f.listen, err)
		}
		defer listener.Close()

		pipe, err := f.open(ctx, pipeline.Config{}, std.Err)
		if err != nil {
			return err
		}
		defer pipe.Close()
		// What reading a thousand prompts leaves behind is several times their size. Collecting it
		// early costs little beside a pass.
		defer debug.SetGCPercent(debug.SetGCPercent(serveGCPercent))
		library := httpapi.NewLibrary(pipe.Backbone(), logger)
		files := httpapi.NewFiles(library, named, f.promptDir, logger)
		if err := files.Load(); err != nil {
			return err
		}
		debug.FreeOSMemory()
		metrics := httpapi.NewMetrics()
		batcher := serving.New(pipe.Backbone(), f.limits, metrics.Observe)
		defer batcher.Close()
		port.Register(metrics.Collectors(library, batcher)...)
		var tlsConfig *tls.Config
		if secure.Enabled() {
			tlsConfig = secure.Server("http/1.1")
			if tokens != nil {
				tlsConfig = secure.OpenServer("http/1.1")
			}
		}
		server, err := httpapi.Serve(listener, httpapi.Options{
			Library:      library,
			Batcher:      batcher,
			Preprocessor: pipe.Preprocessor(),
			MaxBody:      int64(f.maxBody),
			Timeout:      f.timeout,
			TLS:          tlsConfig,
			Tokens:       tokens,
			Metrics:      metrics,
			Logger:       logger,

			AuthorizeCertificate: func(c *x509.Certificate) error { return secure.Policy().Check(c, auth.User) },
		})
		if err != nil {
			return err
		}
		state.Store(nil)
		logger.Info("serving prompts", "address", server.URL(), "prompts", library.Len(),
			"engine", pipe.Backbone().EngineName())

		// Prompts change until the server stops.
		watching, stopWatching := context.WithCancel(ctx)
		var watchers sync.WaitGroup
		defer watchers.Wait()
		defer stopWatching()
		watchers.Go(func() { files.Watch(watching) })
		if len(f.follow) > 0 {
			f.Addrs = f.follow
			watchers.Go(func() { f.followJobs(watching, library, logger) })
		}
		select {
		case <-ctx.Done():
		case err = <-server.Failed():
		}
		await("stopping")
		return errors.Join(err, server.Stop(f.stopGrace))
	}
	return cmd
}
