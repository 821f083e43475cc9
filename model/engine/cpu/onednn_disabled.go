//go:build !onednn && cgo && unix && (amd64 || arm64)

package cpu

func fastestBackend(exec *executor) (backend, error) { return newNative(exec) }
