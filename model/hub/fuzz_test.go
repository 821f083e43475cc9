package hub

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

type transportFunc func(*http.Request) *http.Response

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r), nil }

// Whatever the hub returns, the token stays at its origin and file names stay in the repository.
func FuzzResponses(f *testing.F) {
	list := `{"sha":"` + strings.Repeat("a", 40) + `","siblings":[{"rfilename":"../x"}]}`
	for _, to := range []string{"/moved", "http://hub.test/", "https://hub.test:8443/", "https://cdn.hub.test/"} {
		f.Add(to, list)
	}

	home := regexp.MustCompile(`(?i)^https://hub\.test(:|:443)?$`)
	f.Fuzz(func(t *testing.T, location, body string) {
		c := &Client{Endpoint: "https://hub.test", Token: "secret", Pause: 1, Logger: slog.New(slog.DiscardHandler)}
		c.HTTP = &http.Client{Transport: transportFunc(func(r *http.Request) *http.Response {
			sent := r.Header.Get("Authorization") == "Bearer secret"
			assert.Equalf(t, home.MatchString(r.URL.Scheme+"://"+r.URL.Host), sent, "%s: token sent", r.URL)

			if r.Response == nil {
				return &http.Response{StatusCode: 302, Header: http.Header{"Location": {location}}, Body: http.NoBody}
			}
			return &http.Response{StatusCode: 200, Body: io.NopCloser(strings.NewReader(body))}
		})}

		_, files, _ := c.Files(t.Context(), Repo{Kind: Models, Name: "org/t5"})
		for _, name := range files {
			assert.Truef(t, filepath.IsLocal(name), "file %q is outside the repository", name)
		}
	})
}

// Whatever the hub's shard index and headers say, nothing is written outside the cache.
func FuzzModelDownload(f *testing.F) {
	for _, shard := range []string{"a.safetensors", "../../../../x", "/x"} {
		f.Add(`{"weight_map":{"a":"`+shard+`"}}`, "", "")
	}

	f.Add("{}", "../../../x", "2")
	f.Add("{}", "", "-1")
	list := `{"sha":"` + strings.Repeat("a", 40) + `","siblings":[{"rfilename":"model.safetensors.index.json"}]}`
	f.Fuzz(func(t *testing.T, content, etag, size string) {
		dir := t.TempDir()
		c := &Client{Endpoint: "https://hub.test", Cache: dir + "/hub", Pause: 1, Logger: slog.New(slog.DiscardHandler)}
		c.HTTP = &http.Client{Transport: transportFunc(func(r *http.Request) *http.Response {
			body := content
			if strings.HasPrefix(r.URL.Path, "/api/") {
				body = list
			}
			return &http.Response{StatusCode: 200, Body: io.NopCloser(strings.NewReader(body)), Header: http.Header{
				"Etag":           {cmp.Or(etag, fmt.Sprintf("%x", sha256.Sum256([]byte(body))))},
				"Content-Length": {cmp.Or(size, fmt.Sprint(len(body)))},
			}}
		})}

		_, _ = c.Model(t.Context(), Repo{Kind: Models, Name: "org/t5"}, false)
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			assert.Equalf(t, "hub", e.Name(), "%s was written outside the cache", e.Name())
		}
	})
}
