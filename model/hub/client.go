package hub

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/dptune/dpt/internal/dial"
	"github.com/dptune/dpt/internal/download"
)

// Client asks a hub and keeps what it gives.
type Client struct {
	Endpoint string // URL of the hub
	Token    string // of the user; "" is none
	Offline  bool   // asks nobody: what the cache lacks is an error
	Cache    string // directory of the cache
	HTTP     *http.Client
	Logger   *slog.Logger
	// Progress is called as the bytes of a file come, with how many are there.
	Progress func(file string, there, size int64)
	// Pause is download.Options.Pause, for tests; 0 is a second.
	Pause time.Duration
}

// FromEnvironment returns a client with the settings that huggingface_hub takes from the
// environment: HF_ENDPOINT, HF_TOKEN (or the file that a login has left), HF_HUB_OFFLINE,
// HF_HUB_CACHE, HF_HOME. Proxies are those of HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
func FromEnvironment(logger *slog.Logger) (*Client, error) {
	home := os.Getenv("HF_HOME")
	if home == "" {
		cache := os.Getenv("XDG_CACHE_HOME")
		if cache == "" {
			user, err := os.UserHomeDir()
			if err != nil {
				return nil, fmt.Errorf("no directory for models of a hub: %w: set HF_HOME", err)
			}
			cache = filepath.Join(user, ".cache")
		}
		home = filepath.Join(cache, "huggingface")
	}
	token := cmp.Or(os.Getenv("HF_TOKEN"), os.Getenv("HUGGING_FACE_HUB_TOKEN"))
	if token == "" {
		file := cmp.Or(os.Getenv("HF_TOKEN_PATH"), filepath.Join(home, "token"))
		data, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			logger.Warn("the hub's token cannot be read: asking without one", "reason", err)
		}
		token = string(data)
	}
	return &Client{
		Endpoint: strings.TrimRight(cmp.Or(os.Getenv("HF_ENDPOINT"), "https://huggingface.co"), "/"),
		Token:    strings.TrimSpace(token),
		Offline:  isTrue(os.Getenv("HF_HUB_OFFLINE")) || isTrue(os.Getenv("TRANSFORMERS_OFFLINE")),
		Cache:    cmp.Or(os.Getenv("HF_HUB_CACHE"), os.Getenv("HUGGINGFACE_HUB_CACHE"), filepath.Join(home, "hub")),
		HTTP:     dial.Web(),
		Logger:   logger,
	}, nil
}

func isTrue(s string) bool {
	switch strings.ToUpper(s) {
	case "1", "ON", "YES", "TRUE":
		return true
	}
	return false
}

// RefusedError is a hub's refusal: another try would not change it.
type RefusedError struct {
	Status int // HTTP's
	Text   string
}

func (e *RefusedError) Error() string { return e.Text }

// errOffline is why an offline client does not have something.
var errOffline = errors.New("HF_HUB_OFFLINE is set, so that no hub is asked")

const (
	// maxList bounds a repository's list of files, in bytes.
	maxList = 64 << 20
	// attempts in a row that fail end a request.
	attempts = 5
	// maxWait bounds how long a hub that is asked too often may let wait.
	maxWait = 5 * time.Minute
	// answerTimeout bounds the wait for an answer without a file.
	answerTimeout = time.Minute
)

// Files asks the hub for the commit that a revision is, and for the names of its files.
func (c *Client) Files(ctx context.Context, r Repo) (commit string, files []string, err error) {
	var list struct {
		SHA      string `json:"sha"`
		Siblings []struct {
			Name string `json:"rfilename"`
		} `json:"siblings"`
	}
	at := c.Endpoint + "/api/" + string(r.Kind) + "/" + r.Name + "/revision/" + url.PathEscape(r.revision())
	err = c.retry(ctx, func(ctx context.Context) error {
		resp, err := c.ask(ctx, http.MethodGet, at, r, nil)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return json.NewDecoder(io.LimitReader(resp.Body, maxList)).Decode(&list)
	})
	if err != nil {
		return "", nil, err
	}
	if !isCommit(list.SHA) {
		return "", nil, fmt.Errorf("%s: found commit %.50q, want 40 hexadecimal digits: is this a hub?", at, list.SHA)
	}
	for _, s := range list.Siblings {
		if !filepath.IsLocal(s.Name) {
			return "", nil, fmt.Errorf("%s: a file is named %.100q, want a path within the repository", at, s.Name)
		}
		files = append(files, s.Name)
	}
	return list.SHA, files, nil
}

// retry calls f until it succeeds, is refused, or has failed too often.
func (c *Client) retry(ctx context.Context, f func(context.Context) error) error {
	wait := cmp.Or(c.Pause, time.Second)
	for failures := 1; ; failures++ {
		once, cancel := context.WithTimeout(ctx, answerTimeout)
		err := f(once)
		cancel()
		if _, final := errors.AsType[*download.PermanentError](err); err == nil || final {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if failures == attempts {
			return fmt.Errorf("%w (after %d attempts)", err, failures)
		}
		now := wait
		if later, ok := errors.AsType[*download.RetryAfterError](err); ok {
			now = max(now, later.After)
		}
		c.Logger.Warn("the hub does not answer as it should: asking again", "after", now, "reason", err)
		select {
		case <-time.After(now):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		wait *= 2
	}
}

// ask sends a request, and returns the answer if that is a good one. Its errors are those of a
// download.Source.
func (c *Client) ask(ctx context.Context, method, at string, r Repo, header http.Header) (*http.Response, error) {
	return c.send(ctx, method, at, r, header, nil)
}

// send is ask with a body.
func (c *Client) send(
	ctx context.Context, method, at string, r Repo, header http.Header, body []byte,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, at, bytes.NewReader(body))
	if err != nil {
		return nil, &download.PermanentError{Err: err}
	}
	for k, v := range header {
		req.Header[k] = v
	}
	req.Header.Set("User-Agent", "dpt")
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token) // net/http does not pass it on to other hosts
	}
	client := *c.HTTP
	if method == http.MethodHead {
		client.CheckRedirect = withinHub
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode < 400 {
		return resp, nil
	}
	if err := resp.Body.Close(); err != nil {
		return nil, err
	}
	return nil, c.refusal(resp, r)
}

// withinHub follows a renamed repository, which the hub says by a relative address, and stops where
// it points to a store: the headers that tell a file's digest are the hub's.
func withinHub(next *http.Request, before []*http.Request) error {
	to, err := url.Parse(next.Response.Header.Get("Location"))
	if err != nil || to.Host != "" || len(before) > 5 {
		return http.ErrUseLastResponse
	}
	return nil
}

// refusal is the error of an answer that is none.
func (c *Client) refusal(resp *http.Response, r Repo) error {
	kind := strings.TrimSuffix(string(r.Kind), "s")
	text := fmt.Sprintf("hub %s answers %s for %s %s", c.Endpoint, resp.Status, kind, r)
	if why := resp.Header.Get("X-Error-Message"); why != "" {
		text += fmt.Sprintf(" (%.200s)", why)
	}
	switch code := resp.StatusCode; {
	case code == http.StatusTooManyRequests || code == http.StatusRequestTimeout || code >= 500:
		after, err := strconv.Atoi(resp.Header.Get("Retry-After"))
		if err != nil || after < 0 {
			return errors.New(text)
		}
		return &download.RetryAfterError{Err: errors.New(text), After: min(time.Duration(after)*time.Second, maxWait)}
	case code == http.StatusUnauthorized && c.Token == "":
		text += ": there is none of this name, or it is private: check the name, or set HF_TOKEN"
	case code == http.StatusUnauthorized:
		text += ": there is none of this name, or the token may not read it: check the name and HF_TOKEN"
	case code == http.StatusForbidden:
		text += ": its page on the hub may ask you to accept its terms, and HF_TOKEN must be yours"
	case code == http.StatusNotFound:
		text += ": want the name of a repository there, a revision that it has and a file that is in it"
	}
	return &download.PermanentError{Err: &RefusedError{resp.StatusCode, text}}
}

// remote is a file as the hub describes it.
type remote struct {
	etag string // names its bytes in the cache
	download.File
}

// describe asks for a file's size and digest.
func (c *Client) describe(ctx context.Context, r Repo, at string) (f remote, err error) {
	err = c.retry(ctx, func(ctx context.Context) error {
		// Compressed, it would have another size.
		resp, err := c.ask(ctx, http.MethodHead, at, r, http.Header{"Accept-Encoding": {"identity"}})
		if err != nil {
			return err
		}
		if err := resp.Body.Close(); err != nil {
			return err
		}
		h := resp.Header
		etag := cmp.Or(h.Get("X-Linked-Etag"), h.Get("Etag"))
		f.etag = strings.Trim(strings.TrimPrefix(etag, "W/"), `"`)
		size := cmp.Or(h.Get("X-Linked-Size"), h.Get("Content-Length"))
		if f.Size, err = strconv.ParseInt(size, 10, 64); err != nil || f.Size < 0 {
			return &download.PermanentError{Err: fmt.Errorf("%s: found size %.50q, want a number of bytes", at, size)}
		}
		return nil
	})
	if err != nil {
		return f, err
	}
	// The SHA-256 of a large file, the name that git has for a small one.
	if sum, err := hex.DecodeString(f.etag); err == nil && (len(sum) == 32 || len(sum) == 20) {
		f.Sum = sum
		return f, nil
	}
	return f, fmt.Errorf("%s: found ETag %.100q, want a SHA-256 or a name of git's, to check the file by", at, f.etag)
}

// source is the content of a file.
func (c *Client) source(r Repo, at string) download.Source {
	return func(ctx context.Context, offset int64) (io.ReadCloser, error) {
		header := http.Header{"Accept-Encoding": {"identity"}}
		if offset > 0 {
			header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
		}
		resp, err := c.ask(ctx, http.MethodGet, at, r, header)
		if err != nil || offset == 0 || resp.StatusCode == http.StatusPartialContent {
			if err != nil {
				return nil, err
			}
			return resp.Body, nil
		}
		// A server that knows no ranges begins at the start.
		if _, err := io.CopyN(io.Discard, resp.Body, offset); err != nil {
			return nil, errors.Join(err, resp.Body.Close())
		}
		return resp.Body, nil
	}
}

// fileURL is where a file of a commit is.
func (c *Client) fileURL(r Repo, commit, name string) string {
	at := c.Endpoint + "/"
	if r.Kind != Models {
		at += string(r.Kind) + "/"
	}
	return at + r.Name + "/resolve/" + commit + "/" + (&url.URL{Path: name}).EscapedPath()
}
