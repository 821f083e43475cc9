// Package httpapi is the HTTP interface of dpt serve: many soft prompts by name on one model,
// with answers in JSON.
//
//	GET  /                  a page to try the prompts
//	GET  /v1/models         the prompts, as OpenAI's clients list models
//	POST /v1/completions    outputs, as OpenAI's clients ask; model is a prompt's name
//	POST /v1/generate       outputs for texts or rows
//	POST /v1/classify       labels with probabilities for texts or rows
//	POST /v1/score          losses of given targets
//
// Its files:
//
//	library     the prompts by name; each is swapped as a whole
//	files       where they are read from, and read again when they change
//	server      the port: who may ask, limits, a graceful stop
//	api, openai the requests
//	metrics     what Prometheus sees of it
package httpapi
