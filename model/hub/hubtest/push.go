package hubtest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// servePush handles upload endpoints and reports whether r was for one. The caller must hold Mu.
func (h *Hub) servePush(w http.ResponseWriter, r *http.Request) bool {
	if r.Method != http.MethodPost {
		return false
	}

	response := func(v any) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(v)
	}

	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return true
	}

	switch strings.TrimSuffix(r.URL.Path, "/main") {
	case "/api/repos/create":
		if h.DenyCreate {
			http.Error(w, `{"error":"You may not create a model here"}`, http.StatusForbidden)
			return true
		}
		if h.Files != nil {
			http.Error(w, `{"error":"You already created this model repo"}`, http.StatusConflict)
			return true
		}
		h.Files = map[string][]byte{}
		response(map[string]string{"url": h.URL + "/o/n"})
	case "/api/models/o/n/preupload":
		if h.Files == nil {
			http.Error(w, `{"error":"Repository not found"}`, http.StatusNotFound)
			return true
		}

		var q struct{ Files []struct{ Path string } }
		if err := json.Unmarshal(body, &q); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return true
		}

		var modes []map[string]any
		for _, f := range q.Files {
			mode := "regular"
			if strings.HasSuffix(f.Path, ".safetensors") {
				mode = "lfs"
			}
			modes = append(modes, map[string]any{"path": f.Path, "uploadMode": mode, "shouldIgnore": false})
		}

		response(map[string]any{"files": modes})
	case "/o/n.git/info/lfs/objects/batch":
		var q struct {
			Objects []struct {
				OID  string
				Size int64
			}
		}

		if err := json.Unmarshal(body, &q); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return true
		}

		objects := []any{}
		for _, o := range q.Objects {
			object := map[string]any{"oid": o.OID, "size": o.Size}
			if _, written := h.stored[o.OID]; !written {
				// A different host must not get the token.
				at := strings.Replace(h.store.URL, "127.0.0.1", "localhost", 1)
				object["actions"] = map[string]any{
					"upload": map[string]string{"href": at + "/" + o.OID},
					"verify": map[string]string{"href": h.URL + "/verify"},
				}
			}
			objects = append(objects, object)
		}

		response(map[string]any{"transfer": "basic", "objects": objects})
	case "/verify":
		var o struct{ OID string }
		if err := json.Unmarshal(body, &o); err != nil || h.stored[o.OID] == nil {
			http.Error(w, "the store has no such file", http.StatusNotFound)
		}
	case "/api/models/o/n/commit":
		if err := h.commit(body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return true
		}
		response(map[string]any{"success": true, "commitOid": h.Commit, "commitUrl": h.URL + "/o/n/commit/" + h.Commit})
	default:
		return false
	}

	return true
}

// commit applies a commit atomically.
func (h *Hub) commit(body []byte) error {
	files := map[string][]byte{}
	dec := json.NewDecoder(bytes.NewReader(body))
	for dec.More() {
		var l struct {
			Key   string
			Value struct {
				Path, OID string
				Content   []byte
			}
		}

		if err := dec.Decode(&l); err != nil {
			return err
		}

		switch l.Key {
		case "header":
		case "deletedFile":
			delete(h.Files, l.Value.Path)
		case "file":
			files[l.Value.Path] = l.Value.Content
		case "lfsFile":
			data, ok := h.stored[l.Value.OID]
			if !ok {
				return fmt.Errorf("%s is not in the store", l.Value.Path)
			}
			files[l.Value.Path] = data
		default:
			return fmt.Errorf("key %q", l.Key)
		}
	}

	for name, data := range files {
		h.Files[name] = data
	}
	h.Commit = Commit2
	return nil
}

// keep stores an uploaded LFS object. The caller must hold Mu.
func (h *Hub) keep(w http.ResponseWriter, r *http.Request) {
	data, err := io.ReadAll(r.Body)
	if sum := fmt.Sprintf("%x", sha256.Sum256(data)); err != nil || "/"+sum != r.URL.Path {
		http.Error(w, "content does not match its digest", http.StatusBadRequest)
		return
	}
	if h.stored == nil {
		h.stored = map[string][]byte{}
	}
	h.stored[strings.TrimPrefix(r.URL.Path, "/")] = data
}
