package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// change replaces text that occurs exactly once in a runtime source file. It must preserve the line
// count, because the linker's fingerprints include source positions.
type change struct{ from, to string }

// edits remove the runtime's sources of nondeterminism when SIM_RUNTIME is set:
//
//   - Randomness. math/rand, map seeds and iteration, select and simultaneous timers all use seeded
//     streams.
//   - Time. Mutex starvation mode, the periodic check of the global run queue and sysmon are
//     disabled.
//   - Memory. The garbage collector is disabled, because it affects finalizers, pools and the
//     addresses that order maps with pointer keys.
//   - Threads. LockOSThread is a no-op, so the scheduler never starts another thread.
//
// One edit allows overdue timers, so that the simulation can suspend all processes.
// The remaining edits speed up short-lived processes with huge pages and larger initial stacks.
var edits = map[string][]change{
	"rand.go": {
		{"func rand() uint64 {\n", "func rand() uint64 { if simulating() { return simulatedRand(0) }\n"},
		{"func maps_rand() uint64 {\n", "func maps_rand() uint64 { if simulating() { return simulatedRand(1) }\n"},
		{ // A new thread must not draw a number from the seeded stream.
			"\tmp.cheaprand = uint32(rand())\n\tmp.cheaprand64 = rand()\n",
			"\tmp.cheaprand = uint32(bootstrapRand())\n\tmp.cheaprand64 = bootstrapRand()\n",
		},
		{"\tglobalRand.state.Init(*seed)\n", "\tclear(seed[:]); globalRand.state.Init(*seed)\n"},
	},
	"select.go": {
		{
			"j := cheaprandn(uint32(norder + 1))\n",
			"j := cheaprandn(uint32(norder + 1)); " +
				"if simulating() { j = uint32(simulatedRand(2)>>32) % uint32(norder+1) }\n",
		},
	},
	"time.go": {
		{
			"\t\t\tt.rand = cheaprand()\n",
			"\t\t\tt.rand = cheaprand(); if simulating() { t.rand = uint32(simulatedRand(3)) }\n",
		},
	},
	"synctest.go": {
		{
			"\t\t\tthrow(\"time went backwards\")\n",
			"\t\t\tif !simulating() { throw(\"time went backwards\") }; next = bubble.now\n",
		},
	},
	"sema.go": {
		{
			"func internal_sync_nanotime() int64 {\n",
			"func internal_sync_nanotime() int64 { if simulating() { return 1 }\n",
		},
	},
	"mgc.go": {
		{"\nfunc GC() {\n", "\nfunc GC() { if simulating() { return }\n"},
	},
	"mheap.go": {
		{
			"\nfunc runtime_debug_freeOSMemory() {\n",
			"\nfunc runtime_debug_freeOSMemory() { if simulating() { return }\n",
		},
		{
			"\tsysMap(unsafe.Pointer(v), nBase-v, &gcController.heapReleased, \"heap\")\n",
			"\tsysMap(unsafe.Pointer(v), nBase-v, &gcController.heapReleased, \"heap\"); " +
				"if simulating() { sysHugePage(unsafe.Pointer(v), nBase-v) }\n",
		},
	},
	"proc.go": {
		{
			"\tgoenvs()\n\tsecure()\n",
			"\tgoenvs(); if gogetenv(\"SIM_RUNTIME\") != \"\" { simulate(1) }\n\tsecure()\n",
		},
		{"\n\tif haveSysmon {\n", "\n\tif haveSysmon && !simulating() {\n"},
		{"if pp.schedtick%61 == 0 && ", "if !simulating() && pp.schedtick%61 == 0 && "},
		{"\nfunc LockOSThread() {\n", "\nfunc LockOSThread() { if simulating() { return }\n"},
		{"\nfunc lockOSThread() {\n", "\nfunc lockOSThread() { if simulating() { return }\n"},
		{"\nfunc unlockOSThread() {\n", "\nfunc unlockOSThread() { if simulating() { return }\n"},
	},
}

// addition is appended to rand.go. It declares no variables, which would shift the symbol indexes
// that other packages use. Its functions are referenced by linkname.
const addition = `
// The 32 bytes of seed are of no use to the program's own random numbers any more. They hold the
// states of a simulation's sources of random numbers: of the program, maps, selects and timers.
// Each has its own, so that one draw more from one changes nothing in the others. 0 is the real
// runtime.

//go:linkname simulating
//go:nosplit
func simulating() bool { return *(*uint64)(unsafe.Pointer(&globalRand.seed)) != 0 }

//go:linkname simulate
func simulate(seed uint64) {
	startingStackSize = 8 << 10
	for i := range 4 {
		((*[4]uint64)(unsafe.Pointer(&globalRand.seed)))[i] = (seed*4+uint64(i))<<1 | 1
	}
}

//go:linkname skipTime
func skipTime(nanoseconds int64) { getg().bubble.now += nanoseconds }

//go:linkname simulatedRand
//go:nosplit
func simulatedRand(of int) uint64 {
	at := &((*[4]uint64)(unsafe.Pointer(&globalRand.seed)))[of]
	*at += 0x9e3779b97f4a7c15
	z := *at | 1
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
`

// edit writes patched copies of the runtime's files to dir. It returns an overlay file for the go
// command, and -trimpath rules that restore the original names.
func edit(dir string) (overlay, trimPaths string, err error) {
	root, err := output(exec.Command("go", "env", "GOROOT"))
	if err != nil {
		return "", "", err
	}

	var list struct{ Replace map[string]string }
	list.Replace = map[string]string{}
	all := maps.Clone(edits)
	for name, changes := range pauseEdits {
		all[name] = slices.Concat(all[name], changes)
	}

	for name, changes := range all {
		path := filepath.Join(root, "src", "runtime", name)
		data, err := os.ReadFile(path)
		if err != nil {
			return "", "", err
		}

		text := string(data)
		for _, c := range changes {
			if n := strings.Count(text, c.from); n != 1 {
				return "", "", fmt.Errorf("%s: found %q %d times, want once; update the patches for this Go version",
					path, c.from, n)
			}
			text = strings.Replace(text, c.from, c.to, 1)
		}

		if name == "rand.go" {
			text += addition + pauseAddition
		}

		list.Replace[path] = filepath.Join(dir, name)
		trimPaths += list.Replace[path] + "=>$GOROOT/src/runtime/" + name + ";"
		if err := os.WriteFile(list.Replace[path], []byte(text), 0o644); err != nil {
			return "", "", err
		}
	}

	data, err := json.Marshal(list)
	if err != nil {
		return "", "", err
	}

	overlay = filepath.Join(dir, "overlay.json")
	return overlay, trimPaths, os.WriteFile(overlay, data, 0o644)
}
