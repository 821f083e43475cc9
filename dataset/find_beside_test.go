package dataset

import (
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// tables returns a directory with a small table under each of the space-separated names.
func tables(names string) fstest.MapFS {
	fsys := fstest.MapFS{}
	for name := range strings.FieldsSeq(names) {
		fsys[name] = &fstest.MapFile{Data: []byte("t,l\na,y\nb,n\n")}
	}
	return fsys
}

// The task of a run and a file that a command names lead to the same split.
func TestSplitBelongsToTheTrainingFile(t *testing.T) {
	for _, c := range []struct{ file, beside, want, listed string }{
		{"shop_train.csv", "shop_X.csv train.csv X.csv", "shop_X.csv", ""},
		{"shop_train.csv", "shop_X.csv shop_X.tsv", "shop_X.csv", ""},
		{"shop_train.csv", "X.csv", "X.csv", ""},
		{"train_100.csv", "train.csv X.csv", "X.csv", ""},
		{"rows.csv", "X.csv", "X.csv", ""},
		{"shop_train.csv", "train.csv X.csv", "", "X.csv"},
		{"rows.csv", "train.csv X.csv", "", "X.csv"},
		{"shop_train.csv", "bank_X.csv", "", "bank_X.csv"},
		{"shop_train.csv", "shop_X.txt shop_X.tsv", "shop_X.tsv", ""},
		{"shop_train.csv", "shop_X.csv shop_X_hard.csv X.py", "shop_X.csv", ""},
		{"train_100.csv", "X_100.csv train.csv X.csv", "X_100.csv", ""},
		{"shop.csv", "train.csv shop_X.csv", "", "shop_X.csv"},
	} {
		for split, word := range map[string]string{"val": "dev", "test": "test"} {
			fill := strings.NewReplacer("X", word).Replace
			t.Run(fill(c.file+" beside "+c.beside), func(t *testing.T) {
				fsys := tables(fill(c.file + " " + c.beside))
				trained := inferTask(t, fsys, c.file, io.Discard)
				tasks := []Task{trained}
				if SplitOfFile(c.file) == "train" || split == "val" { // Another file may itself be the test rows.
					tasks = append(tasks, must(trained.InData(fsys, c.file, "")))
				}
				for _, task := range tasks {
					files, err := FilesOf(fsys, task, split)
					if c.want != "" {
						require.NoError(t, err)
						assert.Equal(t, []string{fill(c.want)}, files)
						continue
					}
					require.ErrorIs(t, err, fs.ErrNotExist)
					assert.ErrorContains(t, err, "found "+fill(c.listed))
				}
			})
		}
	}
}

func TestSeveralCandidatesAreNotRanked(t *testing.T) {
	for _, c := range []struct{ file, names, split, want, ranked string }{
		{"shop_train.csv", "shop_dev.csv dev.csv", "val", "shop_dev.csv, or dev.csv", "shop_dev.csv"},
		{"shop.csv", "shop_dev.csv dev.csv", "val", "dev.csv, or shop_dev.csv", "dev.csv"},
		{"train.csv", "val.csv dev.tsv", "val", "dev.tsv, or val.csv", "val.csv"},
		{"train.csv", "val.csv dev.csv", "val", "dev.csv, or val.csv", ""},
		{"", "train.jsonl val.jsonl dev.jsonl", "val", "dev.jsonl, or val.jsonl", "val.jsonl"},
		{"", "train.csv train.jsonl", "train", "train.csv, or train.jsonl", "train.jsonl"},
	} {
		fsys := tables(c.file + " " + c.names)
		config := TaskConfig{Name: "t", Source: "{t}", Answer: "l"}
		if c.file != "" {
			config.Files = map[string]string{"train": "./" + c.file}
		}
		task := must(NewTask(config))
		_, err := FilesOf(fsys, task, c.split)
		require.ErrorIs(t, err, ErrAmbiguous, c)
		assert.ErrorContains(t, err, c.want)

		files, _ := FilesOf(fsys, task.WithReading(Reading{RanksFiles: true}), c.split)
		assert.Equal(t, c.ranked, strings.Join(files, ""), "a stored run on %v", c)
	}
}

func TestTrainingFileIsNoOtherSplit(t *testing.T) {
	var log strings.Builder
	inferTask(t, tables("shop_dev.csv"), "shop_dev.csv", &log)
	assert.NotContains(t, log.String(), "shop_dev.csv")

	fsys := tables("test.csv")
	assert.False(t, must(HasSplit(fsys, inferTask(t, fsys, "test.csv", io.Discard), "test")))
}

func TestStoredRunKeepsItsValidationFile(t *testing.T) {
	fsys := tables("shop_train.csv shop_dev.csv dev.csv")
	task := newTask(t, "name = 't'\nsource = '{t}'\nanswer = 'l'\nfiles = {train = 'shop_train.csv'}")
	ranked := task.WithReading(Reading{RanksFiles: true})
	assert.Equal(t, []string{"shop_dev.csv"}, must(FilesOf(fsys, ranked, "val")))

	stored := task.WithReading(Reading{RanksFiles: true, ValidatesOnDefaultName: true})
	assert.Equal(t, []string{"dev.csv"}, must(FilesOf(fsys, stored, "val")))
}

func TestMissingSplitListsTheFilesFound(t *testing.T) {
	for names, want := range map[string]string{
		"shop_train.csv shop_test.csv":  "found shop_train.csv;",
		"shop_train.csv bank_train.csv": "found bank_train.csv, shop_train.csv;",
		"train/shop.csv test/shop.csv":  "found train/shop.csv;",
	} {
		_, err := Load(tables(names), lookup(t, Pairs), "train", DPT)
		assert.ErrorContains(t, err, want)
	}
}

func TestAColumnDoesNotOutrankAFile(t *testing.T) {
	fsys := tables("test.csv")
	fsys["train.csv"] = &fstest.MapFile{Data: []byte("t,l,origin\na,y,train\nb,n,train\nc,y,test\n")}
	config := TaskConfig{Name: Custom, Source: "{t}", Answer: "l"}

	for column, want := range map[string]string{
		"":       `it could be the rows of train.csv that column "origin" marks, or test.csv`,
		"Origin": "2 rows, and 1 of [train.csv]",
		"none":   "3 rows, and 2 of [test.csv]",
		"orign":  `train.csv has no column "orign"`,
	} {
		config.SplitColumn = column
		d, err := InferConfig(fsys, config, Inference{HasVal: true})
		got := fmt.Sprint(err)
		if err == nil {
			task := must(NewTask(d))
			test := must(Load(fsys, task, "test", ""))
			train := must(LoadTraining(fsys, task, ""))
			got = fmt.Sprint(train.Len(), " rows, and ", len(test.Eval), " of ", test.Files)
		}
		assert.Contains(t, got, want)
	}

	config.SplitColumn = ""
	stored := must(NewTask(config)).WithReading(Reading{RanksFiles: true, IgnoresDoubtfulColumn: true})
	assert.Empty(t, must(IgnoredSplits(fsys, stored, "train")))
	assert.Equal(t, 3, must(LoadTraining(fsys, stored, "")).Len())

	delete(fsys, "test.csv")
	assert.NotEmpty(t, must(IgnoredSplits(fsys, stored, "train")), "nothing else tests that run")
}

func TestAFileOfSeveralSplitsNeedsTheirColumn(t *testing.T) {
	task := newTask(t, "name = 't'\nsource = '{t}'\nanswer = 'l'\nsplit_column = 'split'\n"+
		"files = {train = 'all.csv', test = 'all.csv'}")
	_, err := Load(tables("all.csv"), task, "test", "")
	assert.ErrorContains(t, err, `field "split" is missing`)
}

func TestAColumnDividesShards(t *testing.T) {
	for _, dir := range []string{"", "data/"} {
		fsys := fstest.MapFS{
			dir + "train-00000-of-00002.csv": {Data: []byte("t,l,split\na,y,train\nb,n,test\n")},
			dir + "train-00001-of-00002.csv": {Data: []byte("t,l,split\nc,n,train\nd,y,val\ne,y,test\n")},
		}
		task := inferTask(t, fsys, "", io.Discard)
		for split, want := range map[string]string{"train": "ac", "val": "d", "test": "be"} {
			got := ""
			for _, e := range must(Load(fsys, task, split, "")).Eval {
				got += e.Source
			}
			assert.Equal(t, want, got, "%s in %q", split, dir)
		}

		delete(fsys, dir+"train-00001-of-00002.csv")
		_, err := Load(fsys, task, "test", "")
		assert.ErrorContains(t, err, "found 1 of 2 parts")
	}
}

func TestAColumnHidesNoSplitInASubdirectory(t *testing.T) {
	fsys := tables("data/validation-00000-of-00001.csv")
	const marked = "t,l,split\na,y,train\nb,n,train\nc,y,test\n"
	fsys["data/train-00000-of-00001.csv"] = &fstest.MapFile{Data: []byte(marked)}
	task := inferTask(t, fsys, "", io.Discard)
	assert.Equal(t, []string{"data/validation-00000-of-00001.csv"}, must(FilesOf(fsys, task, "val")))
	assert.Len(t, must(Load(fsys, task, "test", "")).Eval, 1)
}
