// Package clustercmd implements the cluster administration commands: coord, certs and doctor.
package clustercmd
