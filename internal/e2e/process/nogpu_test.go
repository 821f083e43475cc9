//go:build !(gpu && cgo)

package process

// buildTags are those of the programs that the tests start.
const buildTags = ""
