package export

import "bytes"

// rowCode returns the Python with which a model card formats a row: fill_template of the adapters' module,
// and what that needs. A merged model has no module, and str.format would write lists unlike training.
func rowCode() string {
	const imports = `import ctypes, datetime, decimal, functools, math, re, unicodedata, uuid
from collections.abc import Mapping
from typing import Any
`
	start, end := bytes.Index(module, []byte("\n# Rows.")), bytes.Index(module, []byte("\n\n\n# Tasks and collections"))
	return imports + string(bytes.ReplaceAll(module[start:end], []byte("\n\n\n"), []byte("\n\n")))
}
