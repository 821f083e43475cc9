package hub

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

const (
	// cardFile starts with the metadata of a dataset, which the values in metadataFile replace.
	cardFile     = "README.md"
	metadataFile = ".huggingface.yaml"
	// maxCard limits the part of either file that is read, in bytes.
	maxCard = 16 << 20
)

// cardConfig is an entry of a card's configs. It defines a subset.
type cardConfig struct {
	Name      string `yaml:"config_name"`
	Default   bool
	DataDir   string    `yaml:"data_dir"`
	DataFiles yaml.Node `yaml:"data_files"`

	// Options holds the other keys, most of which are arguments of the library's readers.
	Options map[string]any `yaml:",inline"`
}

// harmlessOptions change neither the rows nor their text.
var harmlessOptions = []string{"description", "version", "features", "batch_size", "chunksize"}

// readCard returns the configs of a dataset's card, if it has any.
func (c *Client) readCard(ctx context.Context, r Repo, commit string, files []string) ([]cardConfig, error) {
	var card struct{ Configs []cardConfig }
	for _, name := range []string{cardFile, metadataFile} {
		if !slices.Contains(files, name) {
			continue
		}

		var text []byte
		err := c.retry(ctx, func(ctx context.Context) error {
			resp, err := c.send(ctx, http.MethodGet, c.fileURL(r, commit, name), r, nil)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			text, err = io.ReadAll(io.LimitReader(resp.Body, maxCard))
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}

		if name == cardFile {
			text = frontMatter(text)
		}
		if err := yaml.Unmarshal(text, &card); err != nil {
			return nil, unreadablef("the metadata in its %s is invalid: %.200s", name, err)
		}
	}
	return card.Configs, nil
}

// frontMatter returns the YAML between two lines of "---" with which a card starts, or nil.
func frontMatter(card []byte) []byte {
	text := strings.TrimLeft(string(card), " \t\r\n")
	if !strings.HasPrefix(text, "---\n") && !strings.HasPrefix(text, "---\r") {
		return nil
	}
	metadata, _, isClosed := strings.Cut(text[len("---"):], "\n---")
	if !isClosed {
		return nil
	}
	return []byte(metadata)
}

func (l *layout) divideByCard(configs []cardConfig, files []string) error {
	byName := map[string]cardConfig{}
	for _, config := range configs {
		if config.Name == "" {
			return unreadablef("a config in its card has no config_name")
		}
		byName[config.Name] = config
	}

	l.all = slices.Sorted(maps.Keys(byName))
	for _, name := range l.all {
		if name != defaultSubset && !byName[name].Default {
			continue
		}
		if l.byDefault != "" {
			return unreadablef("its card has two default subsets, %s and %s", l.byDefault, name)
		}
		l.byDefault = name
	}

	l.splits = func(subset string) (splitFiles, error) { return byName[subset].splits(files) }
	return nil
}

// splits selects the config's files among those of the repository.
func (config cardConfig) splits(files []string) (splitFiles, error) {
	for _, option := range slices.Sorted(maps.Keys(config.Options)) {
		if !slices.Contains(harmlessOptions, option) {
			return nil, unreadablef("its card reads the subset %s with the option %s", config.Name, option)
		}
	}

	dir := strings.Trim(path.Clean("/"+config.DataDir), "/")
	if config.DataFiles.IsZero() || config.DataFiles.Tag == "!!null" {
		return inferSplits(files, dir), nil
	}

	patterns, err := config.patterns()
	if err != nil {
		return nil, unreadablef("the data_files of the subset %s in its card are invalid: %.200s", config.Name, err)
	}

	splits := splitFiles{}
	for split, patterns := range patterns {
		for _, pattern := range patterns {
			found := dataFiles(glob(files, dir, pattern))
			if len(found) == 0 && !strings.ContainsAny(pattern, "*?[") {
				return nil, unreadablef("its card names the data file %.200q, which it lacks", pattern)
			}
			splits[split] = append(splits[split], found...)
		}
		if len(splits[split]) == 0 {
			return nil, unreadablef("no file matches %.200q, which is the split %s in its card", patterns, split)
		}
	}
	return splits, nil
}

// patterns returns the patterns of each split. data_files is a list of splits, or the patterns of train.
func (config cardConfig) patterns() (map[string][]string, error) {
	var training patternList
	if config.DataFiles.Decode(&training) == nil {
		return map[string][]string{"train": training}, nil
	}

	var splits []struct {
		Split string
		Path  patternList
	}
	if err := config.DataFiles.Decode(&splits); err != nil {
		return nil, err
	}

	patterns := map[string][]string{}
	for _, s := range splits {
		if _, repeated := patterns[s.Split]; repeated {
			return nil, fmt.Errorf("the split %s is repeated", s.Split)
		}
		patterns[s.Split] = s.Path
	}
	return patterns, nil
}

// patternList is written as one pattern or as a list.
type patternList []string

// UnmarshalYAML implements yaml.Unmarshaler.
func (p *patternList) UnmarshalYAML(node *yaml.Node) error {
	if node.Kind == yaml.ScalarNode {
		*p = patternList{node.Value}
		return nil
	}
	return node.Decode((*[]string)(p))
}
