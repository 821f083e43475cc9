package emulated

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxFusedKernel is the number of instructions above which a kernel is not fused, because each fused
// run adds to the time that the emulator takes to compile. The kernels of the matmul trials are
// smaller. Unfused, they would take half of the time of all launches in the tests.
const maxFusedKernel = 400

// fusibleRuns maps the start of each run of arithmetic instructions to its end. No branch leads into
// a run, so the same lanes execute all of it. forms has an element for each instruction.
func fusibleRuns(k *kernel, forms []form) map[int]int {
	runs := map[int]int{}
	if len(k.code) > maxFusedKernel {
		return runs
	}

	// A division can fail, and its error must name its own line.
	fusible := func(pc int) bool {
		return forms[pc].expression != "" && !strings.Contains(forms[pc].expression, "divisor(")
	}
	labeled := slices.Collect(maps.Values(k.labels))
	for start, end := 0, 1; start < len(k.code); start, end = end, end+1 {
		for fusible(start) && end < len(k.code) && fusible(end) && !slices.Contains(labeled, end) {
			end++
		}
		if end > start+1 {
			runs[start] = end
		}
	}
	return runs
}

// fusedBody returns the C++ statements that execute the valid instructions from start to end in one
// loop over the lanes. Registers that die in between never reach their slots.
func fusedBody(k *kernel, slots *frame, forms []form, start, end int) string {
	var loads, steps strings.Builder
	var written []string
	variables := map[string]string{} // These hold the bits of each register's current value.

	read := func(operand, cppType string) string {
		slot, isRegister := slots.registers[operand]
		if !isRegister {
			value, _ := slots.valueOf(operand) // The instruction is valid.
			return fmt.Sprintf("%s(%#x)", bitsType(cppType), value)
		}
		if variables[operand] == "" {
			variables[operand] = fmt.Sprint("slot", slot)
			fmt.Fprintf(&loads, "\t\tauto slot%d = w.reg<%s>(%[1]d)[lane];\n", slot, bitsType(cppType))
		}
		return variables[operand]
	}

	for pc := start; pc < end; pc++ {
		f, operands := forms[pc], k.code[pc].operands
		variable := fmt.Sprint("value", pc-start)
		fmt.Fprintf(&steps, "\t\t%s %s;\n\t\t{\n\t\t\tusing D = %s;\n", bitsType(f.types[0]), variable, f.types[0])
		for i, input := range f.types[1:] {
			fmt.Fprintf(&steps, "\t\t\t%s %s = __builtin_bit_cast(Stored<%[1]s>, %[3]s);\n",
				input, inputNames[i], read(operands[i+1], input))
		}
		fmt.Fprintf(&steps, "\t\t\t%s = __builtin_bit_cast(decltype(%[1]s), Stored<D>(D(%s)));\n\t\t}\n",
			variable, f.expression)
		variables[operands[0]] = variable
		written = append(written, operands[0])
	}

	var arrays, puts strings.Builder
	for _, life := range slots.lifetimes {
		if !slices.Contains(written, life.register) || life.local && life.last < end {
			continue
		}
		slot, bits := slots.registers[life.register], "u32"
		if isWide(life.register) {
			bits = "u64"
		}
		fmt.Fprintf(&arrays, "\t%s result%d[32];\n", bits, slot)
		fmt.Fprintf(&steps, "\t\tresult%d[lane] = %s;\n", slot, variables[life.register])
		fmt.Fprintf(&puts, "\tw.put(%d, result%[1]d);\n", slot)
	}

	return fmt.Sprintf("%s\tfor (int lane = 0; lane < 32; lane++) {\n%s%s\t}\n%s", &arrays, &loads, &steps, &puts)
}

// bitsType returns the unsigned type of a slot that holds a value of cppType.
func bitsType(cppType string) string {
	if strings.HasSuffix(cppType, "64") {
		return "u64"
	}
	return "u32"
}
