package dataset

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// lineOf has a valid line of each task.
var lineOf = map[string]string{
	"boolq": `{"question": "is it  far", "passage": "Hill -- It is far.", "idx": 7, "label": true}`,
	"cb":    `{"premise": "Ann may come.", "hypothesis": "Ann comes", "label": "neutral", "idx": 3}`,
	"copa": `{"premise": "It rained.", "choice1": "It was wet.", "choice2": "It was hot.", "question": "effect", ` +
		`"label": 0, "idx": 9}`,
	"multirc": `{"idx": 2, "version": 1.1, "passage": {"text": "<b>Sent 1: </b>Ann ran.<br>Bob sat.", "questions": [` +
		`{"question": "Who <b>ran</b>?", "answers": [{"text": "Ann", "idx": 5, "label": 1}, ` +
		`{"text": "Bob<br>", "idx": 6, "label": 0}], "idx": 4}]}}`,
	"record": `{"source": "x", "passage": {` +
		`"text": "Zoë met Bob. Bob ran\n@highlight\nZoë sat!\n@highlight\n\"Why?\"\n@highlight\nEnd",` +
		`"entities": [{"start": 8, "end": 10}, {"start": 13, "end": 15}, {"start": 0, "end": 2}]},` +
		`"qas": [{"query": "@placeholder sat", "answers": [{"start": 32, "end": 34, "text": "Zoë"}, ` +
		`{"start": 0, "end": 2, "text": "Zoë"}, {"start": 0, "end": 1, "text": "Zo"}], "idx": 1}], "idx": 8}`,
	"rte": `{"premise": "All ran.", "hypothesis": "Ann ran.", "label": "entailment", "idx": 0}`,
	"wic": `{"word": "bank", "sentence1": "The bank lends.", "sentence2": "The banks flood.", "idx": 1, ` +
		`"label": false,"start1": 4, "start2": 4, "end1": 8, "end2": 9, "version": 1.1}`,
	"wsc": `{"text": "Ann thanked the girls because they helped.", ` +
		`"target": {"span1_text": "The girls", "span1_index": 2,"span2_text": "they", "span2_index": 5}, ` +
		`"idx": 6, "label": true}`,
}

// recordSource is the source of record's line in the T5 template.
const recordSource = "record query: @placeholder sat entities: Bob, Zoë " +
	`passage: Zoë met Bob. Bob ran. Zoë sat! "Why?" End`

func TestTemplates(t *testing.T) {
	for _, c := range []struct {
		task     string
		template Template
		want     [][3]string
	}{
		{"boolq", DPT, [][3]string{{"7", "question: is it  far passage: Hill -- It is far.", "1"}}},
		{"boolq", T5, [][3]string{{"7", "boolq passage: Hill -- It is far. question: is it  far", "True"}}},
		{"cb", DPT, [][3]string{{"3", "premise: Ann may come. hypothesis: Ann comes", "2"}}},
		{"cb", T5, [][3]string{{"3", "cb hypothesis: Ann comes premise: Ann may come.", "neutral"}}},
		{"copa", DPT, [][3]string{{"9", "premise: It rained. choice1: It was wet. choice2: It was hot.", "0"}}},
		{"copa", T5, [][3]string{
			{"9", "copa choice1: It was wet. choice2: It was hot. premise: It rained. question: effect", "choice1"},
		}},
		{"multirc", DPT, [][3]string{
			{"2/4/5", "question: Who ran? answer: Ann paragraph: Sent 1: Ann ran. Bob sat.", "1"},
			{"2/4/6", "question: Who ran? answer: Bob  paragraph: Sent 1: Ann ran. Bob sat.", "0"},
		}},
		{"multirc", T5, [][3]string{
			{"2/4/5", "multirc question: Who ran? answer: Ann paragraph: Sent 1: Ann ran. Bob sat.", "True"},
			{"2/4/6", "multirc question: Who ran? answer: Bob  paragraph: Sent 1: Ann ran. Bob sat.", "False"},
		}},
		{"record", DPT, [][3]string{
			{"8/1/0", "superglue-record " + recordSource, "Zo"},
			{"8/1/1", "superglue-record " + recordSource, "Zoë"},
		}},
		{"record", T5, [][3]string{
			{"8/1/0", recordSource, "Zo"},
			{"8/1/1", recordSource, "Zoë"},
		}},
		{"rte", DPT, [][3]string{{"0", "premise: All ran. hypothesis: Ann ran.", "0"}}},
		{"rte", T5, [][3]string{{"0", "rte hypothesis: Ann ran. premise: All ran.", "entailment"}}},
		{"wic", DPT, [][3]string{{"1", "sentence1: The bank lends. sentence2: The banks flood. word: bank", "0"}}},
		{"wic", T5, [][3]string{
			{"1", "wic sentence1: The bank lends. sentence2: The banks flood. word: bank", "False"},
		}},
		{"wsc", DPT, [][3]string{{"6", "Ann thanked the girls because * they * helped.", "the girls"}}},
		{"wsc", T5, [][3]string{{"6", "wsc: Ann thanked the girls because *they* helped.", "the girls"}}},

		{"boolq", Paper, [][3]string{{"7", "superglue-boolq question: is it  far passage: Hill -- It is far.", "1"}}},
		{"cb", Paper, [][3]string{{"3", "superglue-cb premise: Ann may come. hypothesis: Ann comes", "2"}}},
		{"copa", Paper, [][3]string{
			{"9", "superglue-copa premise: It rained. choice1: It was wet. choice2: It was hot.", "0"},
		}},
		{"multirc", Paper, [][3]string{
			{"2/4/5", "superglue-multirc question: Who ran? answer: Ann paragraph: Sent 1: Ann ran. Bob sat.", "1"},
			{"2/4/6", "superglue-multirc question: Who ran? answer: Bob  paragraph: Sent 1: Ann ran. Bob sat.", "0"},
		}},
		{"record", Paper, [][3]string{
			{"8/1/0", "superglue-record " + recordSource, "Zo"},
			{"8/1/1", "superglue-record " + recordSource, "Zoë"},
		}},
		{"rte", Paper, [][3]string{{"0", "rte sentence1: All ran. sentence2: Ann ran.", "0"}}},
		{"wic", Paper, [][3]string{
			{"1", "superglue-wic sentence1: The bank lends. sentence2: The banks flood. word: bank", "0"},
		}},
		{"wsc", Paper, [][3]string{
			{"6", "superglue-wsc.fixed text: Ann thanked the girls because * they * helped.", "the girls"},
		}},
	} {
		s := mustLoadLines(t, c.task, "train", c.template, lineOf[c.task])
		var got [][3]string
		for _, e := range s.Train {
			got = append(got, [3]string{e.ID, e.Source, e.Target})
		}
		assert.Equalf(t, c.want, got, "%s %s gives", c.task, c.template)
	}
}

func TestEvalOfReCoRDIsPerQuery(t *testing.T) {
	s := mustLoadLines(t, "record", "val", DPT, lineOf["record"])
	require.Len(t, s.Eval, 1)
	assert.Equal(t, "8/1", s.Eval[0].ID)
	assert.Equal(t, "Zo", s.Eval[0].Target)
	assert.Equal(t, []string{"Zo", "Zoë"}, s.Eval[0].Answers, "want one example 8/1 with the answers Zo and Zoë")
}

func TestMultiRCGroupsByQuestion(t *testing.T) {
	s := mustLoadLines(t, "multirc", "val", DPT, lineOf["multirc"], lineOf["multirc"])
	var groups, ids []string
	for _, e := range s.Eval {
		groups = append(groups, e.Group)
		ids = append(ids, e.ID)
	}
	assert.Equal(t, []string{"2/4", "2/4", "2/4#2", "2/4#2"}, groups)
	assert.Equal(t, []string{"2/4/5", "2/4/6", "2/4#2/5", "2/4#2/6"}, ids)
}

func TestWSCTrainsOnTrueOnly(t *testing.T) {
	untrue := `{"text": "Ann saw Eva as she left.", "target": {"span1_text": "Eva", "span1_index": 2, ` +
		`"span2_text": "she", "span2_index": 4}, "idx": 6, "label": false}`
	s := mustLoadLines(t, "wsc", "train", T5, lineOf["wsc"], untrue)
	require.Len(t, s.Train, 1)
	assert.Equal(t, "6", s.Train[0].ID)
	require.Len(t, s.Eval, 2)
	assert.Equal(t, "6#2", s.Eval[1].ID)
	assert.Equal(t, "Eva", s.Eval[1].Target)
	assert.Zero(t, s.Eval[1].Label, "want both examples with their nouns")
}

func TestLabels(t *testing.T) {
	cb := lookup(t, "CB")
	assert.Equal(t, []string{"0", "1", "2"}, cb.Labels(DPT), "labels of cb, want three digits")
	assert.Nil(t, lookup(t, "wsc").Labels(T5), "labels of wsc")
}
