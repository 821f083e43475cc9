package hub

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/internal/download"
	"github.com/dptune/dpt/internal/format"
)

const (
	// sampleSize is how many bytes of a file the hub sees to decide how it wants the file.
	sampleSize = 512
	// maxPush bounds a file that is pushed, in bytes: the hub takes larger ones in parts only.
	maxPush = 5 << 30
)

// pushed is a file on its way to a hub.
type pushed struct {
	path string // in the repository, with slashes
	data []byte
	sum  string // SHA-256, hexadecimal
	lfs  bool   // the hub wants it in its store
}

// Push writes the files of a directory, and of those in it, to a repository as one commit, and
// returns the commit's URL. It makes the repository if there is none. Other files there stay.
//
// It does what create_commit of huggingface_hub does: ask how each file is wanted, bring the large
// ones to the store, then commit all at once. So a push that is stopped changes nothing.
func (c *Client) Push(ctx context.Context, r Repo, dir, message string, private bool) (string, error) {
	if c.Offline {
		return "", fmt.Errorf("%s cannot be written: %w", r, errOffline)
	}
	if c.Token == "" {
		return "", &RefusedError{http.StatusUnauthorized, "no token for the hub, want one that may write: set HF_TOKEN"}
	}
	files, err := filesOf(dir)
	if err != nil {
		return "", err
	}
	// A token may write to a repository that is there, but make none.
	created := c.create(ctx, r, private)
	if _, refused := errors.AsType[*RefusedError](created); created != nil && !refused {
		return "", created
	}
	if err := c.askModes(ctx, r, files); err != nil {
		return "", cmp.Or(created, err)
	}
	if err := c.store(ctx, r, files); err != nil {
		return "", err
	}
	return c.commit(ctx, r, files, message)
}

// filesOf reads the regular files below a directory but for hidden ones.
func filesOf(dir string) (files []*pushed, err error) {
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path != dir && strings.HasPrefix(e.Name(), "."):
			if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		case !e.Type().IsRegular():
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if info.Size() > maxPush {
			return fmt.Errorf("%s has %s, want at most %s", path, format.Bytes(info.Size()), format.Bytes(maxPush))
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		files = append(files, &pushed{
			path: filepath.ToSlash(name), data: data, sum: fmt.Sprintf("%x", sha256.Sum256(data)),
		})
		return err
	})
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("%s: found no file to push", dir)
	}
	return files, err
}

// create makes the repository, unless it is there.
func (c *Client) create(ctx context.Context, r Repo, private bool) error {
	owner, name, ok := strings.Cut(r.Name, "/")
	if !ok {
		return fmt.Errorf("%s names no owner, want OWNER/NAME", r)
	}
	question := map[string]string{"name": name, "organization": owner, "type": strings.TrimSuffix(string(r.Kind), "s")}
	if private { // else it is as the owner's repositories are by default
		question["visibility"] = "private"
	}
	err := c.post(ctx, r, c.Endpoint+"/api/repos/create", nil, question, nil)
	if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Status == http.StatusConflict {
		return nil
	}
	return err
}

// askModes asks the hub which files it wants in its store.
func (c *Client) askModes(ctx context.Context, r Repo, files []*pushed) error {
	type file struct {
		Path   string `json:"path"`
		Sample []byte `json:"sample"`
		Size   int    `json:"size"`
	}
	var question struct {
		Files []file `json:"files"`
	}
	for _, f := range files {
		question.Files = append(question.Files, file{f.path, f.data[:min(len(f.data), sampleSize)], len(f.data)})
	}
	var answer struct {
		Files []struct {
			Path string `json:"path"`
			Mode string `json:"uploadMode"`
		} `json:"files"`
	}
	if err := c.post(ctx, r, c.api(r, "preupload"), nil, question, &answer); err != nil {
		return err
	}
	for _, a := range answer.Files {
		for _, f := range files {
			f.lfs = f.lfs || f.path == a.Path && a.Mode == "lfs"
		}
	}
	return nil
}

// api is the address of a call about a revision.
func (c *Client) api(r Repo, call string) string {
	return c.Endpoint + "/api/" + string(r.Kind) + "/" + r.Name + "/" + call + "/" + url.PathEscape(r.revision())
}

// lfsHeader is that of the store's protocol (Git LFS, docs/api/batch.md).
var lfsHeader = http.Header{
	"Accept": {"application/vnd.git-lfs+json"}, "Content-Type": {"application/vnd.git-lfs+json"},
}

// lfsObject is a file as the store knows it.
type lfsObject struct {
	OID  string `json:"oid"`
	Size int    `json:"size"`
}

// lfsAction is where to send something.
type lfsAction struct {
	Href   string            `json:"href"`
	Header map[string]string `json:"header"`
}

// store brings the files to the hub's store that it wants there and does not have.
func (c *Client) store(ctx context.Context, r Repo, files []*pushed) error {
	byOID := map[string]*pushed{}
	var objects []lfsObject
	for _, f := range files {
		if f.lfs {
			byOID[f.sum] = f
			objects = append(objects, lfsObject{f.sum, len(f.data)})
		}
	}
	if len(objects) == 0 {
		return nil
	}
	at := c.Endpoint + "/"
	if r.Kind != Models {
		at += string(r.Kind) + "/"
	}
	var answer struct {
		Objects []struct {
			lfsObject
			Actions *struct {
				Upload *lfsAction `json:"upload"`
				Verify *lfsAction `json:"verify"`
			} `json:"actions"`
			Error *struct {
				Message string `json:"message"`
			} `json:"error"`
		} `json:"objects"`
	}
	err := c.post(ctx, r, at+r.Name+".git/info/lfs/objects/batch", lfsHeader, map[string]any{
		"operation": "upload", "transfers": []string{"basic"}, "objects": objects, "hash_algo": "sha256",
		"ref": map[string]string{"name": r.revision()},
	}, &answer)
	if err != nil {
		return err
	}
	for _, o := range answer.Objects {
		f := byOID[o.OID]
		switch {
		case o.Error != nil:
			return fmt.Errorf("the store of hub %s does not take %s: %.200s", c.Endpoint, o.OID, o.Error.Message)
		case f == nil:
			return fmt.Errorf("the store of hub %s asks for %.100q, want one of the files that it was told",
				c.Endpoint, o.OID)
		case o.Actions == nil || o.Actions.Upload == nil:
			continue // it has the file
		}
		if err := c.upload(ctx, r, f, o.Actions.Upload); err != nil {
			return err
		}
		if v := o.Actions.Verify; v != nil {
			if err := c.post(ctx, r, v.Href, nil, lfsObject{f.sum, len(f.data)}, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// upload sends a file to the store, which is another host: the token is not for it.
func (c *Client) upload(ctx context.Context, r Repo, f *pushed, to *lfsAction) error {
	return c.retry(ctx, func(ctx context.Context) error {
		read := io.Reader(bytes.NewReader(f.data))
		if c.Progress != nil {
			read = &counted{r: read, see: func(n int64) { c.Progress(f.path, n, int64(len(f.data))) }}
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, to.Href, read)
		if err != nil {
			return &download.PermanentError{Err: err}
		}
		req.ContentLength = int64(len(f.data))
		for k, v := range to.Header {
			req.Header.Set(k, v)
		}
		resp, err := c.HTTP.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode >= 400 {
			return c.refusal(resp, r)
		}
		return nil
	})
}

// counted tells how much has been read.
type counted struct {
	r   io.Reader
	n   int64
	see func(int64)
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	c.see(c.n)
	return n, err
}

// commit makes the commit: lines of JSON, one a file.
func (c *Client) commit(ctx context.Context, r Repo, files []*pushed, message string) (string, error) {
	type line struct {
		Key   string `json:"key"`
		Value any    `json:"value"`
	}
	var body bytes.Buffer
	lines := []line{{"header", map[string]string{"summary": message, "description": ""}}}
	for _, f := range files {
		if f.lfs {
			lines = append(lines, line{"lfsFile", map[string]any{
				"path": f.path, "algo": "sha256", "oid": f.sum, "size": len(f.data),
			}})
		} else {
			lines = append(lines, line{"file", map[string]any{"path": f.path, "encoding": "base64", "content": f.data}})
		}
	}
	for _, l := range lines {
		if err := json.NewEncoder(&body).Encode(l); err != nil {
			return "", err
		}
	}
	var answer struct {
		URL string `json:"commitUrl"`
	}
	header := http.Header{"Content-Type": {"application/x-ndjson"}}
	err := c.post(ctx, r, c.api(r, "commit"), header, body.Bytes(), &answer)
	return answer.URL, err
}

// post sends JSON, or bytes as they are, and reads the answer into one that is not nil.
func (c *Client) post(ctx context.Context, r Repo, at string, header http.Header, question, answer any) error {
	body, ready := question.([]byte)
	if !ready {
		var err error
		if body, err = json.Marshal(question); err != nil {
			return err
		}
	}
	if header == nil {
		header = http.Header{"Content-Type": {"application/json"}}
	}
	return c.retry(ctx, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodPost, at, r, header, body)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if answer == nil {
			return nil
		}
		return json.NewDecoder(io.LimitReader(resp.Body, maxList)).Decode(answer)
	})
}
