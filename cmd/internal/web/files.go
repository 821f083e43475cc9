package web

import (
	"io/fs"
	"net/http"
	"unicode/utf8"
)

// FileHandler serves files at the paths below a prefix.
func FileHandler(prefix string, files fs.FS) http.Handler {
	serve := http.StripPrefix(prefix, http.FileServerFS(files))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !utf8.ValidString(r.URL.Path) { // FileServerFS would report an internal error.
			http.NotFound(w, r)
			return
		}
		serve.ServeHTTP(w, r)
	})
}
