package hub

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

// named returns files that each hold their own name, or nil.
func named(names string) (files map[string][]byte) {
	for name := range strings.FieldsSeq(names) {
		if files == nil {
			files = map[string][]byte{}
		}
		files[name] = []byte(name)
	}
	return files
}

// The wanted files are those that load_dataset of datasets 5.2 selects.
func TestDataHasTheFilesOfLoadDataset(t *testing.T) {
	for name, test := range map[string]struct {
		files, configs, converted, revision string
		want, refusal                       string // want lists SPLIT=FILE.
	}{
		"the card overrides an older upload": {
			files:   "data/" + trainShard + " v2/" + trainShard,
			configs: "[{config_name: default, data_files: [{split: train, path: v2/train-*}]}]",
			want:    "train=v2/" + trainShard,
		},
		"the card assigns splits and their order": {
			files: "a.csv b.csv train.csv",
			configs: "[{config_name: x, data_files: " +
				"[{split: train, path: [b.csv, a.csv]}, {split: test, path: 't*'}]}]",
			want: "test=train.csv train=b.csv train=a.csv",
		},
		"the card has a default": {
			files:   "a/train.jsonl b/train.jsonl b/dev.jsonl",
			configs: "[{config_name: a, data_files: a/*}, {config_name: b, data_dir: b, default: true}]",
			want:    "train=b/train.jsonl validation=b/dev.jsonl",
		},
		"shards override other names": {
			files: "data/" + trainShard + " old/" + trainShard + " test.csv", want: "train=data/" + trainShard,
		},
		"directories override files": {files: "train/test.csv dev.csv", want: "train=train/test.csv"},
		"words in names": {
			files: "my_train.csv.gz eval1.csv.gz pretrain.csv.gz .train.csv __x/train.csv",
			want:  "test=eval1.csv.gz train=my_train.csv.gz",
		},
		"no words": {
			files: "a.json b/c.json dataset_infos.json .gitattributes LICENSE x.py",
			want:  "train=a.json train=b/c.json",
		},
		"a commit": {
			files: "train.csv", converted: "default/train/0000.parquet", revision: hubtest.Commit1,
			want: "train=train.csv",
		},
		"a script": {
			files: "n.py train.csv", converted: "default/train-part0/0000.parquet default/train-part1/0000.parquet",
			want: "train=default/train-part0/0000.parquet train=default/train-part1/0000.parquet",
		},
		"an option": {
			files: "a.csv", configs: "[{config_name: a, default: true, skiprows: 2}, {config_name: b}]",
			converted: "a/train/0000.parquet b/train/0000.parquet", want: "train=a/train/0000.parquet",
		},

		"a partial conversion": {
			files: "train.txt", converted: "default/partial-train/0000.parquet", refusal: "partial conversion",
		},
		"a partial conversion by commit": {
			files: "default/partial/train/0000.parquet", revision: hubtest.Commit1, refusal: "partial conversion",
		},
		"the conversion of another commit": {
			files: "train.txt", converted: "default/train/0000.parquet", revision: hubtest.Commit1,
			refusal: "train.txt",
		},
		"no conversion":   {files: "train.zip", refusal: "has not converted it"},
		"several formats": {files: "train.csv train.json", refusal: "several formats"},
		"a missing file": {
			files: "a.csv", configs: "[{config_name: a, data_files: [a.csv, b.csv]}]", refusal: "b.csv",
		},
		"an invalid card": {files: "a.csv", configs: "[", refusal: "README.md is invalid"},
		"an invalid name": {files: "a.csv", configs: "[{config_name: ../a}]", refusal: "a subset is named"},
		"subsets without a card": {
			files: "default/" + trainShard + " other/" + trainShard, refusal: "has the subsets default, other",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := hubtest.New(t, named(test.files))
			h.Converted = named(test.converted)
			if test.configs != "" {
				h.Files[cardFile] = []byte("---\r\nconfigs: " + test.configs + "\r\n---\r\n# A: [card\n")
			}
			c := clientOf(t, h)
			repo := Repo{Kind: Datasets, Name: "o/n", Revision: test.revision}

			dir, err := c.dataForTasks(t.Context(), repo, []string{"custom"})
			if test.refusal != "" {
				assert.ErrorContains(t, err, test.refusal)
				return
			}
			require.NoError(t, err)

			entries, err := os.ReadDir(dir)
			require.NoError(t, err)
			var got []string
			for _, e := range entries {
				if split, _, isShard := strings.Cut(e.Name(), "-"); isShard {
					source := string(testutil.ReadFile(t, filepath.Join(dir, e.Name())))
					got = append(got, split+"="+source)
					assert.Equal(t, formatOf(source), formatOf(e.Name()))
				}
			}
			assert.Equal(t, strings.Fields(test.want), got)

			c.Offline = true
			cached, err := c.dataForTasks(t.Context(), repo, []string{"custom"})
			require.NoError(t, err)
			assert.Equal(t, dir, cached)
		})
	}
}

func FuzzCard(f *testing.F) {
	f.Add("config_name: a\ndata_files: [{split: train, path: ['[!b]*', '**/?.csv']}]")
	f.Add("config_name: a\ndata_dir: ../b/")
	f.Fuzz(func(t *testing.T, text string) {
		var config cardConfig
		l := new(layout)
		if yaml.Unmarshal([]byte(text), &config) != nil ||
			l.divideByCard([]cardConfig{config}, []string{"b/a.csv"}) != nil {
			return
		}
		shards, _ := l.shards(config.Name)
		for _, s := range shards {
			assert.Equal(t, "b/a.csv", s.file)
			assert.True(t, filepath.IsLocal(filepath.Join(config.Name, s.name)))
		}
	})
}
