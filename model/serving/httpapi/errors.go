package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/dptune/dpt/model/serving"
)

var errTimeout = errors.New("the answer took too long; ask for less at a time, or later")

// statusError is an error that is the client's, or has a status of its own.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return e.text }

func badRequest(format string, args ...any) error {
	return &statusError{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// statusOf is the HTTP status of an error.
func statusOf(err error) int {
	var own *statusError
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &own):
		return own.code
	case errors.As(err, &large):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, serving.ErrBusy):
		return http.StatusTooManyRequests
	case errors.Is(err, serving.ErrClosed):
		return http.StatusServiceUnavailable
	case errors.Is(err, errTimeout):
		return http.StatusGatewayTimeout
	case errors.Is(err, context.Canceled):
		return 499 // nobody reads it; the metrics count it as nginx does
	}
	return http.StatusInternalServerError
}

// errorBody is how OpenAI's interface words an error; the other requests do the same.
type errorBody struct {
	Error struct {
		Message string `json:"message"`
		Type    string `json:"type"`
		Code    int    `json:"code"`
	} `json:"error"`
}

// writeError answers an error, and returns its status.
func (s *Server) writeError(w http.ResponseWriter, r *http.Request, err error) int {
	code := statusOf(err)
	var body errorBody
	body.Error.Message, body.Error.Type, body.Error.Code = err.Error(), "invalid_request_error", code
	switch {
	case code == http.StatusRequestEntityTooLarge:
		body.Error.Message = fmt.Sprintf("the request is larger than %d bytes, want less at a time", s.MaxBody)
	case code == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case code == http.StatusTooManyRequests || code == http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
		body.Error.Type = "overloaded_error"
	case code >= http.StatusInternalServerError:
		body.Error.Type = "server_error"
		s.Logger.Error("request failed", "request", r.Method+" "+r.URL.Path, "client", r.RemoteAddr, "reason", err)
	}
	writeJSON(w, code, body)
	return code
}
