//go:build replay

package sim

import _ "unsafe" // for linkname

// replaysExactly reports whether the Go runtime draws its random numbers from the seed: see command
// replay.
const replaysExactly = true

// seedRuntime reseeds the patched runtime.
//
//go:linkname seedRuntime runtime.simulate
func seedRuntime(seed uint64)

// skipTime advances the clock without running the timers on the way.
//
//go:linkname skipTime runtime.skipTime
func skipTime(nanoseconds int64)

// setPauses makes the goroutines of the bubble sleep at random, for at most longest nanoseconds.
// percent is the chance at the first pass of a place in the code after this call.
//
//go:linkname setPauses runtime.setPauses
func setPauses(seed, percent uint64, longest int64)
