package commands

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/httpapi"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

type serveOptions struct {
	pipelineFlags
	security    security.Flags
	credentials security.Credentials // credentials is resolved from security.
	adapters    []string
	adapterDir  string

	listen    string
	tokens    string
	timeout   time.Duration
	stopGrace time.Duration
	maxBody   int
	limits    serving.Limits

	http flags.HTTP
	log  cli.Log
}

func newServeOptions() *serveOptions {
	return &serveOptions{
		listen:    "127.0.0.1:8080",
		timeout:   time.Minute,
		stopGrace: 30 * time.Second,
		maxBody:   1 << 20,
		limits:    serving.Limits{Waiting: 1024},
		log:       cli.DefaultLog(),
	}
}

func (f *serveOptions) command() *cli.Command {
	cmd := cli.NewCommand("dpt serve", "RUN [--adapter NAME=PATH ...] [--adapter-dir DIR]",
		"Serve any number of adapters on one model, with a web page and APIs that the OpenAI and Hugging Face "+
			"clients accept. Requests are batched together, and results are bitwise identical to dpt predict.")
	cmd.Notes = "Adapters are reloaded when their files change, without affecting requests in flight. --adapter-dir " +
		"may contain NAME.safetensors files, PEFT adapters and run directories; a run's best adapter is served while " +
		"it trains.\n\nWithout TLS, only loopback addresses are allowed unless --insecure is set. With TLS, clients " +
		"need a certificate with the user role, or a token from --token-file."
	cmd.Examples = []cli.Example{
		{Command: "dpt serve runs/support"},
		{Command: `curl localhost:8080/v1/classify -d '{"inputs": ["Where is my card?"]}'`},
	}
	cmd.MaxArgs = 1
	f.bindModel(cmd)
	g := cmd.Group("Adapters")
	g.Strings(&f.adapters, "adapter", "serve a run, adapter or hub repository, given as `NAME=PATH`; may be repeated",
		checkNamedAdapter)
	g.String(&f.adapterDir, "adapter-dir", "serve all adapters in `DIR`, named after their files", cli.ExistingDir)
	g = cmd.Group("Server")
	g.String(&f.listen, "listen", "listen on `ADDRESS`; port 0 picks a free port", cli.HostPort)
	g.String(&f.tokens, "token-file", "require a bearer token from `FILE`, which lists one per line",
		cli.ExistingFile).Private()
	g.Duration(&f.timeout, "timeout", "fail requests that take longer than this", cli.AtLeast(time.Millisecond))
	g.Duration(&f.stopGrace, "stop-grace", "wait this long for requests in flight during shutdown",
		cli.AtLeast(time.Duration(0)))
	g.Int(&f.maxBody, "max-request-size", "limit the request body size, in bytes", cli.AtLeast(1))
	g.Int(&f.limits.Waiting, "max-waiting", "limit the number of queued inputs; further requests get HTTP 429",
		cli.AtLeast(1))
	g.Int(&f.limits.Batch, "max-batch", "limit the number of inputs per step", cli.AtLeast(1)).
		DefaultText("64, or 256 on a GPU")
	f.bindLengths(cmd)
	f.http.Bind(cmd.Group("Health and metrics"))
	f.security.BindTLS(cmd.Group("Security"))
	f.security.BindRoleless(cmd.Group("Security"))
	f.log.Bind(cmd.Group("Logging"))

	return cmd
}

// checkNamedAdapter checks for NAME=PATH.
func checkNamedAdapter(v string) error {
	name, path, ok := strings.Cut(v, "=")
	if !ok {
		return errors.New("found no name, want NAME=PATH")
	}
	if err := httpapi.CheckName(name); err != nil {
		return err
	}
	return flags.CheckRun(path)
}

func (f *serveOptions) check(ctx context.Context, cmd *cli.Command, stderr io.Writer) error {
	run := cmp.Or(cmd.Arg(0), f.model)
	if err := f.pipelineFlags.check(ctx, cmd, cmd.Args(), stderr); err != nil {
		return err
	}
	if len(f.adapters) == 0 && f.adapterDir == "" {
		if err := f.takeModelAsRun(ctx, cmd, stderr); err != nil {
			return err
		}
		if f.adapter == "" {
			return cmd.Usagef("no adapter specified; pass a run directory, --adapter NAME=PATH or --adapter-dir DIR")
		}
	}

	if f.adapter != "" { // RUN is served under its base name.
		isInvalid := func(c rune) bool { return c == '=' || httpapi.CheckName(string(c)) != nil }
		words := strings.FieldsFunc(flags.RunName(run), isInvalid)
		name := strings.Join(words, "-")
		if err := httpapi.CheckName(name); err != nil {
			return cmd.Usagef("%s; pass --adapter NAME=PATH", err)
		}
		f.adapters = append(f.adapters, name+"="+f.adapter)
		f.adapter = ""
	}

	if err := cmd.Refuse("on a server, which dials no peer", "tls-server-name"); err != nil {
		return err
	}
	credentials, err := f.security.ForServer(cmd)
	if err != nil {
		return err
	}
	f.credentials = credentials
	if err := credentials.CheckListen(cmd, "listen", f.listen); err != nil {
		return err
	}
	return f.http.Check(cmd, credentials)
}

// named maps the names given to --adapter to their paths.
func (f *serveOptions) named(ctx context.Context, cmd *cli.Command, stderr io.Writer) (map[string]string, error) {
	named := map[string]string{}
	for _, v := range f.adapters {
		name, path, _ := strings.Cut(v, "=")
		if named[name] != "" {
			return nil, cmd.Usagef("--adapter: the name %s is used twice; choose unique names", name)
		}

		path, err := flags.FindRun(ctx, path, stderr)
		if err != nil {
			return nil, err
		}

		named[name] = filepath.Clean(path)
		if err := f.defaultModel(path); err != nil {
			return nil, err
		}
	}

	if len(named) == 0 && f.adapterDir != "" {
		entries, _ := os.ReadDir(f.adapterDir) // Loading the adapters reports errors.
		for _, e := range entries {
			path := adapter.Find(filepath.Join(f.adapterDir, e.Name()))
			if !adapter.IsTrainedModel(path) {
				_ = f.defaultModel(path)
			}
		}
	}

	return named, nil
}

// serveGCPercent is the server's GOGC value.
const serveGCPercent = 20

// serveCommand returns the "dpt serve" command.
func serveCommand() *cli.Command {
	f := newServeOptions()
	cmd := f.command()
	cmd.Service = true
	cmd.Short = "Serve adapters over HTTP"
	cmd.Common = []string{
		"listen", "adapter", "adapter-dir", "token-file", "tls-cert", "tls-key", "tls-ca", "insecure",
		"max-target-length", "gpu",
	}
	cmd.Hint("port", "use --listen 127.0.0.1:PORT")
	cmd.Hint("host", "use --listen HOST:PORT")
	cmd.Hint("", "serve more runs with --adapter NAME=PATH or --adapter-dir DIR")

	cmd.Run = func(ctx context.Context, std cli.IO) error { return f.run(ctx, cmd, std) }
	return cmd
}

func (f *serveOptions) run(ctx context.Context, cmd *cli.Command, std cli.IO) (err error) {
	cmd.ExtendShutdown(f.stopGrace)
	if err := f.check(ctx, cmd, std.Err); err != nil {
		return err
	}

	named, err := f.named(ctx, cmd, std.Err)
	if err != nil {
		return err
	}

	logger := f.log.Logger(std.Err)
	secure, err := f.credentials.Open(logger)
	if err != nil {
		return err
	}

	var tokens *httpapi.Tokens
	if f.tokens != "" {
		tokens, err = httpapi.ReadTokens(f.tokens)
		if err != nil {
			return err
		}
	}

	// Listen before loading the model, so that a bad address fails fast and probes work during
	// startup.
	port, err := f.http.Open("dpt-serve", secure, f.credentials.Mode(), logger, std.Err)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, port.Close()) }()

	var state atomic.Pointer[string] // the reason for not being ready, or nil
	setNotReady := func(reason string) { state.Store(&reason) }
	setNotReady("loading the model")

	port.AddCheck("adapters", func() error {
		if what := state.Load(); what != nil {
			return errors.New(*what)
		}
		return nil
	})

	listener, err := cli.Listen("listen", f.listen)
	if err != nil {
		return err
	}
	defer listener.Close()

	f.hasAdapters = true
	pipe, err := f.open(ctx, pipeline.Config{}, std.Err)
	if err != nil {
		return err
	}
	defer pipe.Close()
	// Loading adapters creates garbage of several times their size. Frequent collection is
	// cheap compared with inference.
	previousGCPercent := debug.SetGCPercent(serveGCPercent)
	defer debug.SetGCPercent(previousGCPercent)

	library := httpapi.NewLibrary(pipe.Backbone(), pipe.Preprocessor(), logger)
	files := httpapi.NewFiles(library, named, f.adapterDir, logger)
	if err := files.Load(); err != nil {
		return err
	}

	debug.FreeOSMemory()
	metrics := httpapi.NewMetrics()
	batcher, err := serving.New(pipe.Backbone(), f.limits, metrics.Observe)
	if err != nil {
		return err
	}
	defer batcher.Close()

	port.Register(metrics.Collectors(library, batcher)...)
	server, err := httpapi.Serve(listener, httpapi.Options{
		Library:      library,
		Batcher:      batcher,
		Preprocessor: pipe.Preprocessor(),
		MaxBody:      int64(f.maxBody),
		Timeout:      f.timeout,
		TLS:          apiTLS(secure, tokens != nil),
		Tokens:       tokens,
		Metrics:      metrics,
		Logger:       logger,

		AuthorizeCertificate: func(c *x509.Certificate) error { return secure.Policy().Check(c, auth.User) },
	})
	if err != nil {
		return err
	}

	state.Store(nil)
	logger.Info("serving adapters", "address", server.URL(), "adapters", library.Len(),
		"engine", pipe.Backbone().EngineName())

	// Reload adapters until the server stops.
	watching, stopWatching := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer stopWatching()
	watchers.Go(func() { files.Watch(watching) })
	select {
	case <-ctx.Done():
	case err = <-server.Failed():
	case err = <-batcher.Failed():
	}
	setNotReady("stopping")
	return errors.Join(err, server.Stop(f.stopGrace))
}

// apiTLS returns the TLS config of the API's port, or nil for plain HTTP. A client that may present a
// token needs no certificate.
func apiTLS(secure *auth.Transport, acceptsTokens bool) *tls.Config {
	switch {
	case !secure.Enabled():
		return nil
	case acceptsTokens:
		return secure.OpenServer("http/1.1")
	}
	return secure.Server("http/1.1")
}
