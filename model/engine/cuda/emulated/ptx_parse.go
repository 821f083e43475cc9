package emulated

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The files ptx_*.go translate NVRTC's PTX to C++ for the emulated GPU.
//
// The output has one function per distinct opcode, which acts on all 32 lanes of a warp, and one
// table of instructions per kernel. That compiles in seconds, unlike a function per kernel. In small
// kernels, each run of arithmetic gets a function too. Only the subset of PTX that the engine's
// kernels use is supported, and anything else is an error.
//
// See https://docs.nvidia.com/cuda/parallel-thread-execution/ for the semantics.

// errUnsupportedPTX is wrapped by the error for PTX that the translator does not implement.
var errUnsupportedPTX = errors.New("unsupported PTX")

// Each shared variable has its own window of addresses, so that an overrun is detected. The first
// window is empty. These constants must equal those in warp.h.
const (
	windowSize = 1 << 18
	maxWindows = 8
)

// dynamicSize marks the shared variable whose size a launch determines.
const dynamicSize = -1

// kernel is an entry function.
type kernel struct {
	name       string
	target     int // compute capability, such as 80
	paramBytes int // size of the only parameter, or 0
	maxThreads int

	addresses   map[string]uint64 // of the parameter and the shared variables
	sharedSizes []int             // bytes in each window
	labels      map[string]int    // indexes into code
	code        []instruction
}

// instruction is a PTX statement. Vectors of registers are flattened, and the predicate of a branch
// is its last operand.
type instruction struct {
	line     int
	opcode   string
	operands []string
}

var (
	targetDirective  = regexp.MustCompile(`^\.target sm_(\d+)$`)
	entryDirective   = regexp.MustCompile(`^\.visible \.entry (\w+)\(\)?$`)
	paramDirective   = regexp.MustCompile(`^\.param \.align \d+ \.b8 (\w+)\[(\d+)\]$`)
	threadsDirective = regexp.MustCompile(`^\.maxntid (\d+), 1, 1$`)
	sharedDirective  = regexp.MustCompile(`^(?:\.extern )?\.shared \.align \d+ \.b8 (\w+)\[(\d*)\];$`)
	ignoredDirective = regexp.MustCompile(`^\.(version |address_size 64$|reg |pragma |minnctapersm )`)
)

// parser reads a module line by line.
type parser struct {
	module  kernel  // the declarations outside any kernel, which each kernel inherits
	current *kernel // the kernel being read, or &module
	kernels []*kernel
}

// parse returns the kernels of a module, except those without a parameter, which only record
// digests.
func parse(text string) ([]*kernel, error) {
	p := &parser{module: kernel{maxThreads: 1024, addresses: map[string]uint64{}, sharedSizes: []int{0}}}
	p.current = &p.module

	number := 0
	for line := range strings.Lines(text) {
		number++
		line, _, _ = strings.Cut(line, "//")
		line = strings.TrimSpace(line)
		if !p.parseLine(number, line) {
			return nil, fmt.Errorf("line %d: %w: %s", number, errUnsupportedPTX, line)
		}
	}

	return slices.DeleteFunc(p.kernels, func(k *kernel) bool { return k.paramBytes == 0 }), nil
}

// parseLine reports whether the line is supported.
func (p *parser) parseLine(number int, line string) bool {
	switch {
	case line == "" || line == "{" || line == "}" || line == ")":
		return true
	case line[0] == '.':
		return p.parseDirective(line)
	case p.current == &p.module:
		return false
	case strings.HasSuffix(line, ":"):
		p.current.labels[strings.TrimSuffix(line, ":")] = len(p.current.code)
		return true
	default:
		return p.current.parseInstruction(number, line)
	}
}

func (p *parser) parseDirective(line string) bool {
	k := p.current
	if m := targetDirective.FindStringSubmatch(line); m != nil {
		k.target = atoi(m[1])
		return true
	}

	if m := entryDirective.FindStringSubmatch(line); m != nil {
		p.beginKernel(m[1])
		return true
	}

	if m := paramDirective.FindStringSubmatch(line); m != nil && k.paramBytes == 0 {
		k.addresses[m[1]] = 0
		k.paramBytes = atoi(m[2])
		return true
	}

	if m := threadsDirective.FindStringSubmatch(line); m != nil {
		k.maxThreads = atoi(m[1])
		return true
	}

	if m := sharedDirective.FindStringSubmatch(line); m != nil && len(k.sharedSizes) < maxWindows {
		size := dynamicSize
		if m[2] != "" {
			size = atoi(m[2])
		}
		k.addresses[m[1]] = uint64(len(k.sharedSizes)) * windowSize
		k.sharedSizes = append(k.sharedSizes, size)
		return true
	}

	return ignoredDirective.MatchString(line)
}

func (p *parser) beginKernel(name string) {
	k := p.module
	k.name = name
	k.addresses = maps.Clone(k.addresses)
	k.sharedSizes = slices.Clone(k.sharedSizes)
	k.labels = map[string]int{}

	p.current = &k
	p.kernels = append(p.kernels, &k)
}

// parseInstruction reports whether the line is a single statement. Only branches may be predicated.
func (k *kernel) parseInstruction(number int, line string) bool {
	statement, rest, terminated := strings.Cut(line, ";")
	words := strings.FieldsFunc(statement, func(r rune) bool { return strings.ContainsRune(" \t,{}|", r) })
	if !terminated || rest != "" || len(words) == 0 {
		return false
	}

	if predicate, isPredicated := strings.CutPrefix(words[0], "@"); isPredicated {
		if len(words) != 3 || words[1] != "bra" {
			return false
		}
		words = append(words[1:], predicate)
	}

	// A register pair in braces is the destination of an unpack, or the source of a pack.
	if words[0] == "mov.b64" && strings.Contains(statement, "{") && len(words) > 1 {
		words[0] = unpackOpcode
		if isWide(words[1]) {
			words[0] = packOpcode
		}
	}

	k.code = append(k.code, instruction{line: number, opcode: words[0], operands: words[1:]})
	return true
}

// atoi converts digits that a regular expression has matched.
func atoi(digits string) int {
	n, _ := strconv.Atoi(digits) // An overflow yields the largest int.
	return n
}
