package dataset

import (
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
		{"shop_train.csv", "shop_X.txt shop_X.tsv", "", "shop_X.tsv, shop_X.txt"},
	} {
		for split, word := range map[string]string{"val": "dev", "test": "test"} {
			fill := strings.NewReplacer("X", word).Replace
			t.Run(fill(c.file+" beside "+c.beside), func(t *testing.T) {
				fsys := tables(fill(c.file + " " + c.beside))
				trained := inferTask(t, fsys, c.file, io.Discard)
				for _, task := range []Task{trained, trained.InDirectory().InFile(c.file)} {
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

func TestTrainingFileIsNoOtherSplit(t *testing.T) {
	fsys := tables("test.csv")
	assert.False(t, must(HasSplit(fsys, inferTask(t, fsys, "test.csv", io.Discard), "test")))
}

func TestStoredRunKeepsItsValidationFile(t *testing.T) {
	fsys := tables("shop_train.csv shop_dev.csv dev.csv")
	task := newTask(t, "name = 't'\nsource = '{t}'\nanswer = 'l'\nfiles = {train = 'shop_train.csv'}")
	assert.Equal(t, []string{"shop_dev.csv"}, must(FilesOf(fsys, task, "val")))

	stored := task.WithReading(Reading{ValidatesOnDefaultName: true})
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

func TestSplitColumnAppliesOnlyToFilesThatHaveIt(t *testing.T) {
	fsys := tables("train.csv test.csv")
	fsys["all.csv"] = &fstest.MapFile{Data: []byte("t,l,split\na,y,train\nb,n,train\nc,y,test\n")}
	task := inferTask(t, fsys, "all.csv", io.Discard).InDirectory()

	for file, want := range map[string]string{"all.csv": "all.csv", "train.csv": "test.csv"} {
		inFile, marker, err := task.InMarkedFile(fsys, file, false)
		require.NoError(t, err)
		assert.Equal(t, file == "all.csv", marker == "split")
		assert.Equal(t, []string{want}, must(FilesOf(fsys, inFile, "test")))
	}
}
