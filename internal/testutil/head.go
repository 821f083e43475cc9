package testutil

import (
	"bytes"
	"io/fs"
	"testing/fstest"
)

// HeadSplits returns a copy of a SuperGLUE directory that keeps the given number of lines of each
// task's train.jsonl, val.jsonl and test.jsonl. It panics on a read error so that TestMain can use
// it.
func HeadSplits(data fs.FS, train, val, test int) fs.FS {
	head := fstest.MapFS{}
	for split, n := range map[string]int{"train": train, "val": val, "test": test} {
		names, _ := fs.Glob(data, "*/"+split+".jsonl") // The pattern is valid.
		for _, name := range names {
			text, err := fs.ReadFile(data, name)
			if err != nil {
				panic(err)
			}
			lines := bytes.SplitAfter(text, []byte("\n"))
			head[name] = &fstest.MapFile{Data: bytes.Join(lines[:min(n, len(lines))], nil)}
		}
	}

	return head
}
