package dial

import "net/http"

// Web returns a client for servers on the web that belong to no cluster, such as a hub of models.
// These are reached as other programs reach them: through the proxies of the environment.
func Web() *http.Client { return &http.Client{} }
