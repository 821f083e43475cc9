package export

import (
	"cmp"
	"log/slog"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
)

// wording is the way in which a task turns a row into the model's input.
type wording struct {
	task     dataset.Task
	template string
	fields   []string
}

// wordingsOf returns those of an adapter's tasks whose input is more than one field as it stands.
func wordingsOf(saved adapter.File) (list []wording) {
	tasks, name, _ := dataset.DescribedTasks(saved.Metadata) // The weights do not depend on them.
	for _, task := range tasks {
		source := cmp.Or(task.Config().Templates[name].Source, task.Config().Source)
		fields, _ := task.Fields(name)
		if len(fields) != 1 || source != "{"+fields[0]+"}" || task.Config().ListSeparator != "" {
			list = append(list, wording{task, source, fields})
		}
	}
	return list
}

func (w wording) warn(logger *slog.Logger, message string) {
	logger.Warn(message, dataset.TaskAttr(w.task.Name()), "template", w.template)
}

// withWording returns a tokenizer whose chat template formats each of the user's messages as the adapter's
// task does, like dpt serve. A message is one text, so it cannot fill several fields or select a task.
func withWording(tok tokenizer.Tokenizer, saved adapter.File, logger *slog.Logger) (tokenizer.Tokenizer, error) {
	tasks, name, _ := dataset.DescribedTasks(saved.Metadata)
	wordings := wordingsOf(saved)
	if len(wordings) == 0 {
		return tok, nil
	}
	if len(tasks) > 1 || len(wordings[0].fields) != 1 {
		for _, w := range wordings {
			w.warn(logger, "a chat message is one text, so the chat template can neither fill several fields nor "+
				"choose a task; format each message as in training")
		}
		return tok, nil
	}

	const placeholder = "\ue000"
	example, err := tasks[0].Example(name, dataset.TextRow(map[string]string{wordings[0].fields[0]: placeholder}))
	if err != nil {
		return nil, err
	}
	logger.Info("the chat template formats each message as in training, so send only the text",
		"template", wordings[0].template)
	return tokenizer.WithUserWording(tok, strings.Split(example.Source, placeholder))
}
