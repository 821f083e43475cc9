package job_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

func TestExtend(t *testing.T) {
	spec := job.Spec{Steps: 20, StepsPerEpoch: 10}
	for _, c := range []struct {
		finishedAt int64
		steps      int64
		epochs     int
		want       int64 // want is the requested steps afterwards, or -1 for an error.
	}{
		{0, 0, 0, 20}, {0, 20, 0, 20}, {0, 0, 2, 20}, {0, 19, 0, -1}, {0, 21, 0, 21},
		{20, 0, 0, -1}, {20, 20, 0, -1}, {20, 21, 0, 21},
		{8, 0, 0, -1}, {8, 8, 0, -1}, {8, 9, 0, 9}, {8, 20, 0, 20}, // The job stopped early.
	} {
		s := job.Settings{Steps: 20}
		err := s.Extend(spec, c.finishedAt, c.steps, c.epochs)
		assert.Equalf(t, c.want < 0, err != nil, "%+v: steps and %v", c, err)
		if err == nil {
			assert.Equalf(t, c.want, s.Steps, "%+v", c)
		}
	}
}

func TestRequestHoldsThousandsOfLabels(t *testing.T) {
	d := dataset.TaskConfig{Name: "many", Source: "{text}", Answer: "label"}
	for i := range 10_000 {
		d.Labels = append(d.Labels, dataset.Label{Data: fmt.Sprint("a_rather_long_product_category_", i)})
	}

	task, err := dataset.NewTask(d)
	require.NoError(t, err)
	s := job.PaperSettings()
	s.Model = "model"
	s.Data = "data"
	s.Task = d.Name
	s.TaskConfigs = []dataset.TaskConfig{task.Config()}

	request, err := s.Request()
	if err == nil {
		s, err = job.ParseRequest(request)
	}
	require.NoError(t, err)
	assert.Len(t, s.TaskConfigs[0].Labels, len(d.Labels))
}

func TestParseRequestAcceptsOneFormat(t *testing.T) {
	current, err := job.PaperSettings().Request()
	require.NoError(t, err)
	stored := func(keys string) []byte {
		return bytes.Replace(current, fmt.Appendf(nil, `"Format":%d,`, job.CurrentFormat), []byte(keys), 1)
	}

	for _, keys := range []string{"", `"BoundsGradients":true,`, `"Format":5,`, `"Format":99,"Unknown":1,`} {
		_, err := job.ParseRequest(stored(keys))
		assert.ErrorIs(t, err, job.ErrOtherFormat, keys)
	}

	_, err = job.ParseRequest(stored(fmt.Sprintf(`"Format":%d,"Unknown":1,`, job.CurrentFormat)))
	assert.ErrorContains(t, err, "Unknown")
}
