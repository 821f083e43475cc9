package job

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/tiny"
)

// loadWithOwnModel returns a job on a copy of the embedded model, the path of its weights, and other
// weights of the same shape.
func loadWithOwnModel(t *testing.T) (j *Job, path string, other []byte) {
	s := PaperSettings()
	s.Model = t.TempDir()
	require.NoError(t, os.CopyFS(s.Model, tiny.FS()))
	j, err := Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	path = filepath.Join(s.Model, "model.safetensors")
	other = testutil.ReadFile(t, path)
	other[len(other)-2] ^= 1
	return j, path, other
}

func assertOpensItsModel(t *testing.T, j *Job) {
	t.Helper()
	m, err := j.openModel()
	require.NoError(t, err)
	defer m.Close()

	digest, err := model.Digest(m)
	require.NoError(t, err)
	assert.EqualValues(t, j.ModelDigest, digest)
}

func TestExportOutlastsTheModelsFiles(t *testing.T) {
	j, path, other := loadWithOwnModel(t)
	require.NoError(t, os.Remove(path))
	assertOpensItsModel(t, j)

	testutil.WriteFile(t, path, other)
	assertOpensItsModel(t, j)
}

func TestExportRefusesAModelThatWasOverwrittenInPlace(t *testing.T) {
	j, path, other := loadWithOwnModel(t)
	require.NoError(t, os.WriteFile(path, other, 0o644))

	_, err := j.openModel()
	assert.ErrorContains(t, err, "has changed since the job started")
}
