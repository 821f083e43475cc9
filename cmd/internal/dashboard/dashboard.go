package dashboard

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/cmd/internal/web"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/internal/net/dial"
)

//go:embed static
var static embed.FS

//go:embed page.html
var pageText string

var page = template.Must(template.New("page").Funcs(functions).Parse(pageText))

// policy is the Content Security Policy. It allows only same-origin resources, forbids inline
// scripts and styles, and restricts HTML parsing to the Trusted Types policy "parts".
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; " +
	"form-action 'none'; base-uri 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types parts"

// maxPoints limits a chart to about one step per pixel on a wide screen.
const maxPoints = 4000

// requestTimeout limits RPCs and writes to the browser.
const requestTimeout = 10 * time.Second

// Dashboard serves the web UI. It is safe for concurrent use.
type Dashboard struct {
	// Name is the title of a coordinator's job. Set it before Register.
	Name string

	jobs     atomic.Pointer[coordpb.JobServiceClient]
	replicas atomic.Pointer[coordpb.ReplicasClient]
	final    atomic.Pointer[finalJob] // See Retain.
	dir      *rundir.Reader           // See WatchDir.
	list     runList
	sweeps   sweeps
}

// Watch sets the job service. Until then, the page reports that the coordinator is starting.
func (d *Dashboard) Watch(jobs coordpb.JobServiceClient) { d.jobs.Store(&jobs) }

// WatchDir shows the runs in a directory instead of a coordinator's job. Call it before Register.
func (d *Dashboard) WatchDir(dir rundir.Reader) {
	d.dir = &dir
	d.sweeps.root = dir.Dir
}

// WatchReplicas sets the service that lists replicas.
func (d *Dashboard) WatchReplicas(replicas coordpb.ReplicasClient) { d.replicas.Store(&replicas) }

// client returns the service of the coordinator or, in a directory, of the named run.
func (d *Dashboard) client(run string) (coordpb.JobServiceClient, error) {
	if d.dir != nil {
		return d.dir.Service(run), nil
	}
	if final := d.final.Load(); final != nil {
		return final, nil
	}
	if jobs := d.jobs.Load(); jobs != nil {
		return *jobs, nil
	}
	return nil, status.Error(codes.Unavailable, "the coordinator is starting")
}

// Register calls handle with each http.ServeMux pattern and its handler. The caller is responsible
// for authorization and cross-origin protection.
func (d *Dashboard) Register(handle func(pattern string, h http.Handler)) {
	files, err := fs.Sub(static, "static")
	if err != nil {
		panic(err) // The directory is embedded.
	}

	handle(web.ThemePattern, web.ThemeHandler())
	serve := web.FileHandler("/static/", files)
	handle("GET /static/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-cache")
		serve.ServeHTTP(w, r)
	}))

	handle("GET /{$}", http.HandlerFunc(d.servePage))
	handle("GET /events", http.HandlerFunc(d.serveEvents))
	handle("GET /steps", http.HandlerFunc(d.serveSteps))
	handle("GET /figures/{name}", http.HandlerFunc(d.sweeps.serveFigure))
}

// servePage renders the complete page.
func (d *Dashboard) servePage(w http.ResponseWriter, r *http.Request) {
	v := d.newView(r)
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()

	code := http.StatusOK
	if err := d.load(ctx, v); err != nil {
		v.interrupt(err)
		code = httpStatus(err)
	}

	var text bytes.Buffer
	if err := page.ExecuteTemplate(&text, "page", v); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Security-Policy", policy)
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(text.Bytes())
}

// load fills v with the current state.
func (d *Dashboard) load(ctx context.Context, v *view) error {
	jobs, err := d.client(v.Selected)
	if err != nil {
		return err
	}

	if err := d.addRuns(ctx, v); err != nil {
		return err
	}
	u, err := client.CurrentState(ctx, jobs, &coordpb.WatchJob{})
	if err != nil {
		return err
	}

	v.add(u)
	d.addReplicas(ctx, v)
	return nil
}

// addRuns adds the directory's runs, and the one to compare with.
func (d *Dashboard) addRuns(ctx context.Context, v *view) error {
	if d.dir == nil {
		return nil
	}

	list, err := d.list.get(ctx, d.dir)
	if err != nil {
		return err
	}
	v.list = list

	if v.With == "" {
		return nil
	}
	return v.addOther(ctx, d.dir.Service(v.With))
}

// addReplicas adds the raft membership, if the coordinator is replicated.
func (d *Dashboard) addReplicas(ctx context.Context, v *view) {
	if d.dir != nil && v.Cluster != nil {
		v.Replicas = d.dir.Replicas(ctx, v.Job.GetName())
	}
	replicas := d.replicas.Load()
	if replicas == nil || v.Over() || d.final.Load() != nil {
		return
	}
	if list, err := (*replicas).Members(ctx, &coordpb.ListReplicas{}); err == nil {
		v.Replicas = list
	}
}

// serveSteps returns a range of a job's steps. Its parameters match coordpb.ListSteps.
func (d *Dashboard) serveSteps(w http.ResponseWriter, r *http.Request) {
	m := new(coordpb.ListSteps)
	var points int64
	for name, dst := range map[string]*int64{"after": &m.After, "through": &m.Through, "points": &points} {
		text := r.FormValue(name)
		if text == "" {
			continue
		}
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil || v < 0 {
			http.Error(w, fmt.Sprintf("%s is %q, want a number of steps", name, text), http.StatusBadRequest)
			return
		}
		*dst = v
	}

	m.Points = int32(min(points, maxPoints))
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()

	jobs, err := d.client(r.FormValue("job"))
	if err != nil {
		fail(w, err)
		return
	}
	list, err := jobs.Steps(ctx, m)
	if err != nil {
		fail(w, err)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(encode(columnsOf(list.Steps)))
}

// explain describes a gRPC error to the user.
func explain(err error) string {
	if client.IsUnavailable(err) || status.Code(err) == codes.Canceled {
		return "No connection to the leader (" + dial.Reason(err) + "). Reconnecting."
	}
	return dial.Reason(err)
}

// fail writes a gRPC error as an HTTP response.
func fail(w http.ResponseWriter, err error) {
	http.Error(w, explain(err), httpStatus(err))
}

// httpStatus maps a gRPC error to an HTTP status code.
func httpStatus(err error) int {
	switch status.Code(err) {
	case codes.NotFound:
		return http.StatusNotFound
	case codes.InvalidArgument:
		return http.StatusBadRequest
	case codes.PermissionDenied, codes.Unauthenticated:
		return http.StatusForbidden
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
		return http.StatusServiceUnavailable
	}
	return http.StatusInternalServerError
}
