package adapter

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/internal/fsutil"
)

// FineTunedFile holds the metadata of a fully fine-tuned or merged model, in its directory. [Read]
// reads such a directory as an adapter without tensors that fits only that model.
const FineTunedFile = "dpt_metadata.json"

// IsTrainedModel reports whether dir holds a model that dpt has fine-tuned or merged.
func IsTrainedModel(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, FineTunedFile))
	return err == nil
}

// ConfigFile marks the directory of a PEFT adapter.
const ConfigFile = adapterConfig

type fineTuned struct {
	Dim      int               `json:"d_model"`
	Metadata map[string]string `json:"metadata"`
}

// FileNames lists the files that Read may read from a directory.
func FileNames() []string {
	return []string{adapterConfig, adapterWeights, adapterTorch, FineTunedFile}
}

// WriteFineTuned stores adapter metadata in the directory of a fine-tuned model. Its
// model_digest and its fingerprint must be those of the model.
func WriteFineTuned(dir string, dim int, metadata map[string]string) error {
	metadata = maps.Clone(metadata)
	delete(metadata, "base_model") // The directory is its own base model.
	data, err := json.MarshalIndent(fineTuned{dim, metadata}, "", "  ")
	if err != nil {
		return err
	}
	return fsutil.WriteFileAtomic(filepath.Join(dir, FineTunedFile), data)
}

// readFineTuned reads FineTunedFile from dir.
func readFineTuned(dir string) (File, error) {
	var file fineTuned
	data, err := fsutil.ReadAtMost(fsutil.Open, filepath.Join(dir, FineTunedFile), maxMetadata)
	if err == nil {
		err = json.Unmarshal(data, &file)
	}
	if err != nil {
		return File{}, fmt.Errorf("read %s in %s: %w", FineTunedFile, dir, err)
	}

	saved := File{Dim: file.Dim, Metadata: map[string]string{}, FineTuned: true}
	maps.Copy(saved.Metadata, file.Metadata)
	saved.Metadata["base_model"] = dir
	return saved, saved.Validate()
}

// BaseModel returns the directory or hub name of the model that the adapter needs, or "" if it does
// not record one. Adapters of other tools name it in adapter_config.json.
func (file File) BaseModel() string {
	recordsModel := file.Metadata["base_model"] != "" || file.Metadata["model_digest"] != ""
	if recordsModel || file.config == nil || file.config.BaseModel == nil {
		return file.Metadata["base_model"]
	}
	if revision := file.config.Revision; revision != nil && *revision != "" {
		return *file.config.BaseModel + "@" + *revision
	}
	return *file.config.BaseModel
}

// IsLocalModel reports whether the name of a base model is a path, and not [OWNER/]NAME on the hub.
func IsLocalModel(name string) bool {
	name, _ = SplitRevision(name)
	return filepath.IsAbs(name) || strings.HasPrefix(name, ".") || strings.Count(name, "/") > 1
}
