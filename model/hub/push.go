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
	"slices"
	"strings"
	"sync"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/download"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pretrained"
)

const (
	// sampleSize is the length of the file prefix from which the hub chooses an upload mode.
	sampleSize = 512
	// maxPush is the maximum file size in bytes. Larger files would need a multipart upload.
	maxPush = 5 << 30
)

// uploadFile is a file to be committed.
type uploadFile struct {
	path string // slash-separated path in the repository
	data []byte
	sum  string // SHA-256, hexadecimal
	lfs  bool   // whether it must be uploaded through LFS
}

// Push uploads dir recursively as one commit and returns the commit's URL. It creates the
// repository if needed and keeps unrelated files. It deletes the remains of an earlier adapter.
//
// Like create_commit in huggingface_hub, it uploads LFS objects first and commits last, so an
// interrupted push changes no files.
func (c *Client) Push(ctx context.Context, r Repo, dir, message string, private bool) (string, error) {
	if c.Offline {
		return "", fmt.Errorf("%s cannot be written: %w", r, errOffline)
	}
	if c.Token == "" {
		return "", &RefusedError{http.StatusUnauthorized, "no hub token; set HF_TOKEN to a token with write access"}
	}

	files, err := filesOf(dir)
	if err != nil {
		return "", err
	}

	// A token may be allowed to write to an existing repository but not to create one.
	createErr := c.create(ctx, r, private)
	if _, refused := errors.AsType[*RefusedError](createErr); createErr != nil && !refused {
		return "", createErr
	}
	if err := c.fetchUploadModes(ctx, r, files); err != nil {
		return "", cmp.Or(createErr, err)
	}
	if err := c.store(ctx, r, files); err != nil {
		return "", err
	}

	_, existing, err := c.Files(ctx, r)
	if err != nil {
		return "", err
	}
	return c.commit(ctx, r, files, staleFiles(existing, files), message)
}

// staleFiles returns the files of a repository's adapter that the upload does not replace. A loader
// would combine them with the new files.
func staleFiles(existing []string, upload []*uploadFile) []string {
	exists := func(name string) bool { return slices.Contains(existing, name) }
	if !slices.ContainsFunc(adapter.FileNames(), exists) {
		return nil
	}

	names := slices.Concat(adapter.FileNames(), tokenizer.Files())
	if exists(pretrained.ModuleFile) {
		names = append(names, pretrained.ModuleFile, pretrained.ConfigFile)
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return !exists(name) || slices.ContainsFunc(upload, func(f *uploadFile) bool { return f.path == name })
	})
}

// filesOf collects the regular, non-hidden files under dir.
func filesOf(dir string) (files []*uploadFile, err error) {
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
		files = append(files, &uploadFile{
			path: filepath.ToSlash(name), data: data, sum: fmt.Sprintf("%x", sha256.Sum256(data)),
		})
		return err
	})
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("%s: found no file to push", dir)
	}

	return files, err
}

// create creates the repository if it does not exist.
func (c *Client) create(ctx context.Context, r Repo, private bool) error {
	owner, name, ok := strings.Cut(r.Name, "/")
	if !ok {
		return fmt.Errorf("%s names no owner, want OWNER/NAME", r)
	}

	request := map[string]string{"name": name, "organization": owner, "type": strings.TrimSuffix(string(r.Kind), "s")}
	if private { // Otherwise the owner's default visibility applies.
		request["visibility"] = "private"
	}
	err := c.post(ctx, r, c.Endpoint+"/api/repos/create", nil, request, nil)
	if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Status == http.StatusConflict {
		return nil
	}

	return err
}

// fetchUploadModes determines which files must be uploaded through LFS.
func (c *Client) fetchUploadModes(ctx context.Context, r Repo, files []*uploadFile) error {
	type file struct {
		Path   string `json:"path"`
		Sample []byte `json:"sample"`
		Size   int    `json:"size"`
	}

	var request struct {
		Files []file `json:"files"`
	}
	for _, f := range files {
		request.Files = append(request.Files, file{f.path, f.data[:min(len(f.data), sampleSize)], len(f.data)})
	}

	var response struct {
		Files []struct {
			Path string `json:"path"`
			Mode string `json:"uploadMode"`
		} `json:"files"`
	}

	if err := c.post(ctx, r, c.api(r, "preupload"), nil, request, &response); err != nil {
		return err
	}

	for _, a := range response.Files {
		for _, f := range files {
			if f.path == a.Path && a.Mode == "lfs" {
				f.lfs = true
			}
		}
	}
	return nil
}

// api returns the URL of a per-revision endpoint.
func (c *Client) api(r Repo, call string) string {
	return c.Endpoint + "/api/" + string(r.Kind) + "/" + r.Name + "/" + call + "/" + url.PathEscape(r.revision())
}

// lfsHeader holds the headers required by the Git LFS batch API.
var lfsHeader = http.Header{
	"Accept": {"application/vnd.git-lfs+json"}, "Content-Type": {"application/vnd.git-lfs+json"},
}

type lfsObject struct {
	OID  string `json:"oid"`
	Size int    `json:"size"`
}

type lfsAction struct {
	Href   string            `json:"href"`
	Header map[string]string `json:"header"`
}

// store uploads the LFS objects that the hub does not have yet.
func (c *Client) store(ctx context.Context, r Repo, files []*uploadFile) error {
	byOID := map[string]*uploadFile{}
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

	var response struct {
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
	}, &response)
	if err != nil {
		return err
	}

	for _, o := range response.Objects {
		f := byOID[o.OID]
		switch {
		case o.Error != nil:
			return fmt.Errorf("LFS storage of hub %s rejected %s: %.200s", c.Endpoint, o.OID, o.Error.Message)
		case f == nil:
			return fmt.Errorf("LFS storage of hub %s requested unknown object %.100q",
				c.Endpoint, o.OID)
		case o.Actions == nil || o.Actions.Upload == nil:
			continue // The object already exists.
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

// upload sends a file to LFS storage. That is a different host, so the hub token is not sent.
func (c *Client) upload(ctx context.Context, r Repo, f *uploadFile, to *lfsAction) error {
	return c.retry(ctx, func(ctx context.Context) error {
		read := io.Reader(bytes.NewReader(f.data))
		if c.Progress != nil {
			progress := &progressReader{r: read, report: func(n int64) { c.Progress(f.path, n, int64(len(f.data))) }}
			defer progress.stop()
			read = progress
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
			return c.statusError(resp, r)
		}
		return nil
	})
}

// progressReader reports the number of bytes read until it is stopped. net/http reads a request
// body on its own goroutine, and may continue after the response has arrived.
type progressReader struct {
	r io.Reader
	n int64

	mu     sync.Mutex
	report func(int64) // report is guarded by mu, and is nil after stop.
}

func (c *progressReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.report != nil {
		c.report(c.n)
	}
	return n, err
}

// stop waits for a report in progress and prevents further ones.
func (c *progressReader) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = nil
}

// commit creates the commit from an NDJSON body with one line per file.
func (c *Client) commit(
	ctx context.Context, r Repo, files []*uploadFile, deleted []string, message string,
) (string, error) {
	type line struct {
		Key   string `json:"key"`
		Value any    `json:"value"`
	}
	var body bytes.Buffer

	lines := []line{{"header", map[string]string{"summary": message, "description": ""}}}
	for _, name := range deleted {
		c.Logger.Info("deleting a file of the previous adapter", "repository", r.String(), "file", name)
		lines = append(lines, line{"deletedFile", map[string]string{"path": name}})
	}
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

	var response struct {
		URL string `json:"commitUrl"`
	}
	header := http.Header{"Content-Type": {"application/x-ndjson"}}
	err := c.post(ctx, r, c.api(r, "commit"), header, body.Bytes(), &response)

	return response.URL, err
}

// post sends JSON or raw bytes, and decodes the reply into response unless it is nil.
func (c *Client) post(ctx context.Context, r Repo, at string, header http.Header, request, response any) error {
	body, isRaw := request.([]byte)
	if !isRaw {
		var err error
		body, err = json.Marshal(request)
		if err != nil {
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
		if response == nil {
			return nil
		}
		return json.NewDecoder(io.LimitReader(resp.Body, maxList)).Decode(response)
	})
}
