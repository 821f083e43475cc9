// Package theme holds the style sheet and icon that the dashboard and the serve page share.
package theme

import (
	"embed"
	"net/http"
)

//go:embed theme.css icon.svg
var files embed.FS

// Pattern is the route of Handler.
const Pattern = "GET /theme/"

// Handler serves the files.
func Handler() http.Handler { return http.StripPrefix("/theme/", http.FileServerFS(files)) }
