package emulated

import (
	"fmt"
	"strconv"
	"strings"
)

// translator accumulates the forms and tables of all kernels.
type translator struct {
	forms   []form
	indexes map[formKey]int
	fused   map[string]int // indexes by the body of the function
	tables  strings.Builder
}

// formKey holds the arguments of formOf.
type formKey struct {
	opcode   string
	wideData bool
}

// translatePTX returns a C++ file that registers the kernels of the PTX modules with the emulated
// driver. It includes "cuda/instructions.h".
func translatePTX(modules ...[]byte) ([]byte, error) {
	t := &translator{indexes: map[formKey]int{}, fused: map[string]int{}}
	for _, module := range modules {
		kernels, err := parse(string(module))
		if err != nil {
			return nil, err
		}

		for _, k := range kernels {
			if err := t.addKernel(k); err != nil {
				return nil, fmt.Errorf("kernel %s for sm_%d: %w", k.name, k.target, err)
			}
		}
	}

	source := []byte("#include \"cuda/instructions.h\"\n\nusing namespace emulated;\n\n")
	for _, f := range t.forms {
		source = append(source, f.definition...)
	}

	source = append(source, "\nstatic const Form forms[] = {\n"...)
	for _, f := range t.forms {
		source = fmt.Appendf(source, "\t{%s, %s, %d},\n", f.function, f.kind, f.fused)
	}
	source = append(source, "};\n\n"...)

	return append(source, t.tables.String()...), nil
}

// addKernel writes a kernel's program as the text of integers that Kernel::program decodes.
func (t *translator) addKernel(k *kernel) error {
	slots := newFrame(k)
	indexes, operands, forms := make([]int, len(k.code)), make([][]int, len(k.code)), make([]form, len(k.code))
	for pc, in := range k.code {
		var err error
		indexes[pc], operands[pc], err = t.encode(k, slots, in)
		if err != nil {
			return fmt.Errorf("line %d: %w", in.line, err)
		}
		forms[pc] = t.forms[indexes[pc]]
	}

	runs := fusibleRuns(k, forms)
	var code []byte
	for pc, in := range k.code {
		if end, startsRun := runs[pc]; startsRun {
			indexes[pc] = t.indexOfFused(fusedBody(k, slots, forms, pc, end), end-pc)
		}
		code = appendInts(code, indexes[pc], in.line, len(operands[pc]))
		code = append(appendInts(code, operands[pc]...), '\n')
	}

	header := appendInts(nil, slots.size, len(k.sharedSizes))
	header = appendInts(header, k.sharedSizes...)
	header = appendInts(header, len(slots.ordered))
	for _, c := range slots.ordered {
		header = fmt.Appendf(header, "%d %d %d ", slots.constants[c], flag(c.wide), int64(c.value))
	}
	header = appendInts(header, len(k.code))

	fmt.Fprintf(&t.tables, "static Kernel %s_sm%d(%[1]q, %[2]d, %d, %d, forms, R\"(%s\n%s)\");\n",
		k.name, k.target, k.paramBytes, k.maxThreads, header, code)
	return nil
}

// encode returns the index of an instruction's form, and its encoded operands.
func (t *translator) encode(k *kernel, slots *frame, in instruction) (index int, encoded []int, _ error) {
	operands := normalize(in)
	wideData := hasWideData(in.opcode, operands)
	index, err := t.indexOf(formKey{in.opcode, wideData})
	if err != nil {
		return 0, nil, err
	}

	f := t.forms[index]
	isNamedBarrier := f.kind == "Barrier" && len(operands) > 0 && operands[0] != "0" // Only barrier 0 is emulated.
	if len(operands) != f.operands || isNamedBarrier {
		return 0, nil, fmt.Errorf("%w: %s with the operands %s", errUnsupportedPTX, in.opcode, in.operands)
	}

	if f.kind == "Branch" {
		pc, exists := k.labels[operands[0]]
		if !exists {
			return 0, nil, fmt.Errorf("%w: unknown label %s", errUnsupportedPTX, operands[0])
		}
		encoded = append(encoded, pc)
		operands = operands[1:]
	}

	for i, operand := range operands {
		wide := wideData
		if f.types != nil {
			wide = strings.HasSuffix(f.types[i], "64")
		}

		values, err := slots.encode(operand, wide)
		if err != nil {
			return 0, nil, err
		}
		encoded = append(encoded, values...)
	}

	return index, encoded, nil
}

// hasWideData reports whether an instruction loads or stores 64-bit registers.
func hasWideData(opcode string, operands []string) bool {
	isTransfer := strings.HasPrefix(opcode, "ld.") || strings.HasPrefix(opcode, "st.")
	return isTransfer && len(operands) > 1 && (isWide(operands[1]) || strings.HasSuffix(opcode, "64"))
}

// indexOf returns the index of a form, which it creates on first use.
func (t *translator) indexOf(key formKey) (int, error) {
	if index, exists := t.indexes[key]; exists {
		return index, nil
	}

	f, err := formOf(key.opcode, key.wideData)
	if err != nil {
		return 0, err
	}
	t.indexes[key] = len(t.forms)
	t.forms = append(t.forms, f)
	return t.indexes[key], nil
}

// indexOfFused returns the index of the form that executes length instructions with the given body.
func (t *translator) indexOfFused(body string, length int) int {
	if _, exists := t.fused[body]; !exists {
		t.fused[body] = len(t.forms)
		function := fmt.Sprint("fused", len(t.forms))
		definition := fmt.Sprintf("static void %s(Warp &w, const Instruction &) {\n%s}\n", function, body)
		t.forms = append(t.forms, form{kind: "Plain", function: function, definition: definition, fused: length - 1})
	}
	return t.fused[body]
}

func appendInts(text []byte, values ...int) []byte {
	for _, v := range values {
		text = append(strconv.AppendInt(text, int64(v), 10), ' ')
	}
	return text
}
