package tokenizer

import (
	"encoding/json"
	"io/fs"
	"slices"
)

// isSuperseded reports whether tokenizer.json has another vocabulary than a spiece.model. Transformers
// reads the former, and saving an edited tokenizer leaves the latter as it was.
func isSuperseded(model []byte, fsys fs.FS, cfg *config) bool {
	data, err := readFile(fsys, jsonFile)
	if err != nil {
		return false // It is absent, because the config has been read from it otherwise.
	}
	stored, err := parseModel(model)
	if err != nil {
		return false // Opening the model reports it.
	}

	var file struct {
		Model struct{ Vocab json.RawMessage }
	}
	if json.Unmarshal(data, &file) != nil || file.Model.Vocab == nil {
		return false
	}
	var vocab [][1]string // A piece's score is skipped, and only a unigram model has such a list.
	if json.Unmarshal(file.Model.Vocab, &vocab) != nil || len(vocab) < len(stored.pieces) {
		return true
	}

	for id, entry := range vocab {
		isAdded := func(t addedToken) bool { return int(t.ID) == id && t.Content == entry[0] }
		isStored := id < len(stored.pieces) && stored.pieces[id].text == entry[0]
		if !isStored && (id < len(stored.pieces) || !slices.ContainsFunc(cfg.external, isAdded)) {
			return true
		}
	}
	return false
}
