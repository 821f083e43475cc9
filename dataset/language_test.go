package dataset

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestForeignShare(t *testing.T) {
	const english, german = "Where is my card? I ordered it a week ago from your shop", "Wo ist meine Karte? " +
		"Ich habe sie vor einer Woche in der Filiale bestellt"
	for _, c := range []struct {
		texts []string
		want  float64
	}{
		{[]string{english}, 0},
		{[]string{"card lost", "reset my PIN", "refund", "the fee", "top up failed"}, 0},
		{[]string{german}, 1},
		{[]string{"No me ha llegado la tarjeta y no sé a quién preguntar por ella"}, 1},
		{[]string{"我的银行卡还没有到，我应该怎么办，请尽快帮我查询一下 the card"}, 1},
		{[]string{english, english, english, german}, 0.25},
	} {
		var rows strings.Builder
		for i := range 100 {
			fmt.Fprintf(&rows, `{"text": %q, "answer": "x"}`+"\n", c.texts[i%len(c.texts)])
		}
		task, err := NewTask(TaskConfig{Name: "texts", Source: "{text}", Answer: "answer"})
		require.NoError(t, err)
		train, err := LoadTraining(fstest.MapFS{"train.jsonl": {Data: []byte(rows.String())}}, task, DPT)
		require.NoError(t, err)
		assert.Equalf(t, c.want, train.ForeignShare(), "%q", c.texts)
	}
}
