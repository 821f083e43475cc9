package browser

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// fault corrupts a line of a response, to prove that the page checks can fail.
type fault func(line []byte) []byte

// inject serves a proxy that applies a fault, and returns its URL.
func (f fault) inject(t *testing.T, page string) string {
	t.Helper()
	to, err := url.Parse(page)
	require.NoError(t, err)

	server := httptest.NewServer(&httputil.ReverseProxy{
		FlushInterval: -1,
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(to) },
		ModifyResponse: func(r *http.Response) error {
			if strings.Contains(r.Request.URL.Path, "/static/") {
				return nil
			}
			r.Body = &faultyBody{f, r.Body, bufio.NewReader(r.Body), nil}
			r.Header.Del("Content-Length")
			r.ContentLength = -1
			return nil
		},
	})

	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server.URL
}

// faultyBody applies a fault to a response body.
type faultyBody struct {
	fault
	io.Closer
	from *bufio.Reader
	rest []byte
}

func (s *faultyBody) Read(p []byte) (int, error) {
	for len(s.rest) == 0 {
		line, err := s.from.ReadBytes('\n')
		if len(line) == 0 {
			return 0, err
		}
		s.rest = s.fault(line)
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// replace returns a fault that substitutes text, including its JSON-escaped form.
func replace(old, by string) fault {
	inJSON := strings.NewReplacer("<", `\u003c`, ">", `\u003e`, "&", `\u0026`)
	r := strings.NewReplacer(old, by, inJSON.Replace(old), inJSON.Replace(by))
	return func(line []byte) []byte { return []byte(r.Replace(string(line))) }
}

// firstStep must not match an event that starts at step 10 or later, which may also end the job.
var firstStep = regexp.MustCompile(`^data: .*"steps":\{"step":\[1\b`)

// dropSteps drops the event that carries the first step.
func dropSteps(line []byte) []byte {
	if firstStep.Match(line) {
		return nil
	}
	return line
}
