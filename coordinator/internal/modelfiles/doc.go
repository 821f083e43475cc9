// Package modelfiles serves the job's model to workers, so that they need only the coordinator's
// address.
//
// Models are identified by digest. Small files are returned in one response, and weights as
// resumable streams. Concurrent streams are limited, because they share bandwidth with training.
// Workers verify the digest when they load the model.
package modelfiles
