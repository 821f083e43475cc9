package httpapi

import (
	"embed"
	"mime"
	"net/http"
	"path"
)

// The interactive test page and its assets are embedded.

//go:embed page.html page.css page.js
var page embed.FS

var pageFiles = []string{"page.css", "page.js"}

func servePage(name string) http.Handler {
	data, err := page.ReadFile(name)
	if err != nil {
		panic(err) // Embedded files are always readable.
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
		_, _ = w.Write(data) // The client may have disconnected.
	})
}
