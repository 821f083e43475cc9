package jobview

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestFormatting(t *testing.T) {
	for _, test := range [][2]string{
		{Event(&coordpb.ClusterEvent{Kind: "started", Generation: 3, Workers: 1}),
			"generation 3 started with 1 worker"},
		{Event(&coordpb.ClusterEvent{Kind: "left", Worker: "w", Host: "h", Reason: "EOF"}), "worker w on h left: EOF"},
		{Score(&coordpb.JobEvaluation{Metrics: []byte(`{"f1":80,"accuracy":87.5}`)}), "f1 80.0, accuracy 87.5"},
		{Score(&coordpb.JobEvaluation{Score: 5}), "score 5.0"},
		{Baselines(&coordpb.Job{Majority: []byte(`{"f1":0}`), Untuned: []byte(`{"f1":75}`)}),
			"majority class: f1 0.0; untuned model: f1 75.0"},
		{Baselines(&coordpb.Job{}), ""},
		{Cluster(nil), "0 workers ready"},
		{Cluster(&coordpb.Cluster{Workers: []*coordpb.Worker{{}}, Waiting: "loading"}), "1 worker connected; loading"},
	} {
		assert.Equal(t, test[1], test[0])
	}
}

func TestBaselinesNameASample(t *testing.T) {
	j := &coordpb.Job{Untuned: []byte(`{"f1a":71.4}`), Spec: []byte(`{"eval_examples":4848}`)}
	assert.Equal(t, "untuned model: f1a 71.4", Baselines(j))

	j.Spec = []byte(`{"eval_examples":500,"max_eval_samples":500}`)
	assert.Equal(t, "untuned model, on a sample: f1a 71.4", Baselines(j))
	assert.Equal(t, "score 50.0 (sample)", Score(&coordpb.JobEvaluation{Score: 50, Sampled: true}))
}

func TestTheBestStateNamesTheLossThatChoseIt(t *testing.T) {
	j := &coordpb.Job{Best: &coordpb.JobEvaluation{Step: 7, Loss: 0.5, Score: 60.7, Metrics: []byte(`{"f1":80}`)}}
	assert.Equal(t, "f1 80.0 at step 7", BestWithReason(j))
	j.Spec = []byte(`{"metric_for_best":"loss"}`)
	assert.Equal(t, "f1 80.0 at step 7, which has the lowest loss (0.5000)", BestWithReason(j))
}
