//go:build !(cgo && unix && (amd64 || arm64))

package model

// withoutCPU is appended to messages in builds without the cpu engine.
const withoutCPU = "; the faster cpu engine needs a build with GCC 16 on amd64 or arm64"

func fastBF16() string { return "" }

func cpuEngines() []builtin { return nil }
