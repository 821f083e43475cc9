package web

import (
	"embed"
	"net/http"
)

//go:embed theme.css icon.svg
var themeFiles embed.FS

// ThemePattern is the route of Handler.
const ThemePattern = "GET /theme/"

// ThemeHandler serves the files.
func ThemeHandler() http.Handler { return FileHandler("/theme/", themeFiles) }
