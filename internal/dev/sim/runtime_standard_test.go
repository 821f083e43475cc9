//go:build !replay

package sim

// replaysExactly reports whether the Go runtime draws its random numbers from the seed: see command
// replay.
const replaysExactly = false

func seedRuntime(uint64) {}

func skipTime(int64) {}

func setPauses(uint64, uint64, int64) {}
