package browser

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
)

// fault spoils what a dashboard answers. The tests must see it: those that see none would pass
// whatever the page shows.
type fault func(line []byte) []byte // changes a line of an answer

// plant serves a dashboard with a fault, and returns its address.
func (f fault) plant(t *testing.T, page string) string {
	t.Helper()
	to, err := url.Parse(page)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(&httputil.ReverseProxy{
		FlushInterval: -1,
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(to) },
		ModifyResponse: func(r *http.Response) error {
			if strings.HasPrefix(r.Request.URL.Path, "/static/") {
				return nil
			}
			r.Body = &spoiled{f, r.Body, bufio.NewReader(r.Body), nil}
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

// spoiled is an answer with a fault.
type spoiled struct {
	fault
	io.Closer
	from *bufio.Reader
	rest []byte // of a line
}

func (s *spoiled) Read(p []byte) (int, error) {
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

// replace is a fault that puts one text for another, also where JSON holds it.
func replace(old, by string) fault {
	inJSON := strings.NewReplacer("<", `\u003c`, ">", `\u003e`, "&", `\u0026`)
	r := strings.NewReplacer(old, by, inJSON.Replace(old), inJSON.Replace(by))
	return func(line []byte) []byte { return []byte(r.Replace(string(line))) }
}

// dropSteps is a fault that loses the event with the first step, on each connection.
func dropSteps(line []byte) []byte {
	if bytes.HasPrefix(line, []byte("data: ")) && bytes.Contains(line, []byte(`"steps":{"step":[1`)) {
		return nil
	}
	return line
}
