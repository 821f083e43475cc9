package dataset

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// shardName matches the shard names of the Hugging Face Hub.
var shardName = regexp.MustCompile(`^(.+)-\d{5}-of-(\d{5})$`)

// In TaskConfig.Files, anyShard replaces the match of shardNumber to name all shards.
var shardNumber = regexp.MustCompile(`-\d{5}-of-`)

const anyShard = "-*-of-"

// allShards returns the name of the set to which a shard belongs.
func allShards(file string) string {
	dir, name := path.Split(file)
	return dir + shardNumber.ReplaceAllString(name, anyShard)
}

// configName returns the entry of TaskConfig.Files that names the files. It is relative to the task's directory,
// so that the other splits are still found there.
func (f splitFiles) configName() string {
	name := "./" + f.names[0]
	if f.dir != "." {
		name = strings.TrimPrefix(f.names[0], f.dir+"/")
	}
	if len(f.names) > 1 {
		return allShards(name)
	}
	return name
}

// expandShards returns the files that an entry of TaskConfig.Files names.
func (s search) expandShards(file string) ([]string, error) {
	if !strings.Contains(path.Base(file), anyShard) {
		return []string{file}, nil
	}

	sets, err := search{s.spec, s.fsys, path.Dir(file)}.plainNames(SplitOfFile(file))
	if err != nil {
		return nil, err
	}
	for _, files := range sets {
		if allShards(files[0]) == file {
			return files, nil
		}
	}
	return nil, fmt.Errorf("%s: %w", displayPath(s.fsys, file), fs.ErrNotExist)
}
