//go:build !(gpu && cgo)

package process

// buildTags is used to build the programs under test.
const buildTags = ""
