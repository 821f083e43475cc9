package dial

import "net/http"

// Web returns an HTTP client for external servers such as a model hub. It honors proxy environment
// variables.
func Web() *http.Client { return &http.Client{} }
