//go:build cgo && linux

package main

// #cgo CFLAGS: -std=c23
// #cgo LDFLAGS: -ldl
// #include <stdlib.h>
// #include "nvrtc.h"
import "C"

import (
	"fmt"
	"slices"
	"strings"
	"unsafe"

	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

// compiler wraps NVRTC. It is safe for concurrent use.
type compiler struct{ functions C.nvrtc }

func open(library string) (*compiler, error) {
	name := C.CString(library)
	defer C.free(unsafe.Pointer(name))
	c := new(compiler)
	if reason := C.nvrtc_open(&c.functions, name); reason != nil {
		return nil, fmt.Errorf("load NVRTC: %s", C.GoString(reason))
	}
	return c, nil
}

// compile returns the PTX image that is called target. The program may include the headers.
func (c *compiler) compile(program string, headers map[string]string, target string) ([]byte, error) {
	options := append(kernels.Options(), "--gpu-architecture="+strings.TrimSuffix(target, ".ptx"))

	names := make([]string, 0, len(headers))
	texts := make([]string, 0, len(headers))
	for name, text := range headers {
		names = append(names, name)
		texts = append(texts, text)
	}

	source := C.CString(program)
	name := C.CString("kernels.cu")
	cOptions := cStrings(options)
	cNames := cStrings(names)
	cTexts := cStrings(texts)
	defer func() {
		for _, p := range slices.Concat(cOptions, cNames, cTexts, []*C.char{source, name}) {
			C.free(unsafe.Pointer(p))
		}
	}()

	var result C.nvrtc_result
	code := C.nvrtc_compile(&c.functions, source, name, C.int(len(names)), &cTexts[0], &cNames[0],
		C.int(len(options)), &cOptions[0], &result)
	defer C.free(unsafe.Pointer(result.log))
	defer C.free(unsafe.Pointer(result.ptx))

	if code != 0 {
		return nil, fmt.Errorf("NVRTC error %d: %s", int(code), strings.TrimSpace(C.GoString(result.log)))
	}
	return []byte(C.GoString(result.ptx)), nil
}

func cStrings(texts []string) []*C.char {
	all := make([]*C.char, len(texts))
	for i, text := range texts {
		all[i] = C.CString(text)
	}
	return all
}
