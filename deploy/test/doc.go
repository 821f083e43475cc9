// Package test validates the manifests against the Kubernetes API types and the programs' flags. It
// is a separate module so that the programs do not depend on Kubernetes.
package test
