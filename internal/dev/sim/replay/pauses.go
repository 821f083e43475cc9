package main

// pauseEdits interrupt goroutines. Without them, a goroutine of the simulation runs until it blocks
// and takes no time, so no other goroutine ever acts between two of its statements, and most races
// cannot happen. With them, it sometimes sleeps before or after a channel operation, a select or a go
// statement. Atomics and uncontended mutexes get no pauses, because the compiler inlines them.
//
// In a synctest bubble, setPauses enables the pauses, which take no real time and replay exactly. In
// any other program, SIM_PAUSES=SEED enables real ones.
var pauseEdits = map[string][]change{
	"chan.go": {
		{"\tchansend(c, elem, true, sys.GetCallerPC())\n", withPauses("chansend(c, elem, true, pc)")},
		{"\tchanrecv(c, elem, true)\n}\n", withPauses("chanrecv(c, elem, true)") + "}\n"},
		{"\t_, received = chanrecv(c, elem, true)\n", withPauses("_, received = chanrecv(c, elem, true)")},
		{"\nfunc closechan(c *hchan) {\n", "\nfunc closechan(c *hchan) { pauseAt(sys.GetCallerPC())\n"},
		{"\treturn chanrecv(c, elem, false)\n", "\tpauseAt(sys.GetCallerPC()); return chanrecv(c, elem, false)\n"},
	},
	"select.go": {
		{
			"\tif debugSelect {\n\t\tprint(\"select: cas0=\"",
			"\tpauseAt(sys.GetCallerPC()); if debugSelect {\n\t\tprint(\"select: cas0=\"",
		},
		{"\treturn casi, recvOK\n", "\tpauseAt(sys.GetCallerPC() + 1); return casi, recvOK\n"},
	},
	"proc.go": {
		{"\t})\n}\n\n// Create a new g in state", "\t}); pauseAt(pc)\n}\n\n// Create a new g in state"},
		{"\n\tfn := main_main ", "\n\tsetPausesFromEnvironment(); fn := main_main "},
	},
	// The clock must advance while a goroutine waits for a mutex, because its holder may be pausing.
	"synctest.go": {
		{"() {\n\t\t\twasRunning = false\n", "() || waitsForMutex(gp) {\n\t\t\twasRunning = false\n"},
		{"() {\n\t\t\tisRunning = false\n", "() || waitsForMutex(gp) {\n\t\t\tisRunning = false\n"},
	},
}

// withPauses returns a line that has one site before the operation and another after it.
func withPauses(operation string) string {
	return "\tpc := sys.GetCallerPC(); pauseAt(pc); " + operation + "; pauseAt(pc + 1)\n"
}

// pauseAddition is appended to rand.go. Like addition, it declares no variables, and for the same
// reason no named types.
const pauseAddition = `
// A site is a place in the code, as reached by goroutines that run one function.
type pauseSite = struct {
	pc, goroutine uintptr
	name          uint64 // A hash that, unlike pc, does not depend on the code of other functions.
	rarity        uint64 // See pauseRarity.
	seed, passes  uint64 // The number of passes since seed was set.
}

type pauseState = struct {
	seed    uint64
	percent uint64 // The chance of a pause at the first pass of a site.
	longest int64  // In nanoseconds.
	real    bool   // The goroutines outside of bubbles pause, rather than those inside.
	sites   [1 << 14]pauseSite
}

// pauseStateRef borrows a variable of which the runtime uses only the address.
//
//go:linkname pauseStateRef
//go:nosplit
func pauseStateRef() **pauseState { return (**pauseState)(unsafe.Pointer(&racecgosync)) }

//go:linkname setPauses
func setPauses(seed, percent uint64, longest int64) {
	if *pauseStateRef() == nil {
		*pauseStateRef() = (*pauseState)(sysAlloc(unsafe.Sizeof(pauseState{}), &memstats.other_sys, "pauses"))
	}
	state := *pauseStateRef()
	state.seed = seed
	state.percent = percent
	state.longest = longest
	state.real = getg().bubble == nil
}

// Subprocesses inherit the variable, so the time makes their pauses differ.
//
//go:linkname setPausesFromEnvironment
func setPausesFromEnvironment() {
	if seed := gogetenv("SIM_PAUSES"); seed != "" {
		hash := pauseHashString(uint64(nanotime()), seed)
		setPauses(hash, 4<<(hash%3), 128e6)
	}
}

//go:linkname waitsForMutex
//go:nosplit
func waitsForMutex(gp *g) bool { return simulating() && gp.waitreason.isMutexWait() }

//go:linkname pauseHash
func pauseHash(z uint64) uint64 {
	z += 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

//go:linkname pauseHashString
func pauseHashString(z uint64, s string) uint64 {
	for i := range len(s) {
		z = pauseHash(z ^ uint64(s[i]))
	}
	return z
}

//go:linkname pausePrefix
func pausePrefix(s, prefix string) bool { return len(s) >= len(prefix) && s[:len(prefix)] == prefix }

// pauseRarity returns by how much a function's pauses are rarer than usual, or 0 if it has none.
// The simulated network and disks have latencies of their own, and a model's kernels have no protocol.
//
//go:linkname pauseRarity
func pauseRarity(function string) uint64 {
	const project = "github.com/dptune/dpt/"
	switch {
	case pausePrefix(function, project+"internal/dev/sim"), pausePrefix(function, project+"model"),
		pausePrefix(function, project+"dataset"):
		return 0
	case pausePrefix(function, project), pausePrefix(function, "github.com/hashicorp/raft."):
		return 1
	case pausePrefix(function, "google.golang.org/grpc"), pausePrefix(function, "context."):
		return 4
	}
	return 0
}

// findPauseSite returns the record of a site, or nil if the table is too full. With real pauses,
// threads race for the records, which changes only the chances.
//
//go:linkname findPauseSite
func findPauseSite(state *pauseState, pc, goroutine uintptr) *pauseSite {
	first := pauseHash(uint64(pc) ^ uint64(goroutine)<<32)
	for i := range uint64(32) {
		site := &state.sites[(first+i)%uint64(len(state.sites))]
		if site.pc == 0 {
			f := findfunc(pc)
			site.pc = pc
			site.goroutine = goroutine
			site.name = pauseHashString(uint64(pc-f.entry()), funcname(f))
			site.name = pauseHashString(site.name, funcname(findfunc(goroutine)))
			site.rarity = pauseRarity(funcname(f))
		}
		if site.pc == pc && site.goroutine == goroutine {
			return site
		}
	}
	return nil
}

// pauseAt decides whether the current goroutine pauses. The chance falls with a site's passes, so
// that the rare code of a start or an end gets as many pauses as a busy loop. Each seed also makes a
// few sites slow at every other pass, for races that need the same delay several times.
//
//go:linkname pauseAt
//go:noinline
func pauseAt(pc uintptr) {
	gp := getg()
	state := *pauseStateRef()
	if state == nil || state.percent == 0 || gp != gp.m.curg || gp.m.locks > 0 || gp.m.preemptoff != "" {
		return
	}
	if state.real != (gp.bubble == nil) || gp.bubble != nil && gp.bubble.root == gp {
		return
	}

	site := findPauseSite(state, pc, gp.startpc)
	if site == nil {
		return
	}
	if site.seed != state.seed {
		site.seed = state.seed
		site.passes = 0
	}
	passes := site.passes + 1
	site.passes = passes
	rarity := site.rarity
	if rarity == 0 {
		return
	}

	ofSite := pauseHash(site.name ^ state.seed)
	ofPass := pauseHash(ofSite + passes)
	slow := rarity == 1 && ofSite%400 < state.percent && passes < 256
	var length int64
	switch {
	case slow && ofPass%2 == 0:
		length = state.longest >> (ofSite >> 32 % 6)
	case ofPass%(100*passes*rarity) < state.percent:
		length = state.longest >> (ofPass >> 32 % 10)
	default:
		return
	}
	timeSleep(length - int64(ofPass>>40)%(length/2+1))
}
`
