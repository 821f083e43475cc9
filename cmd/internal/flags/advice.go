package flags

import (
	"log/slog"

	"github.com/dptune/dpt/model"
)

// SuggestAMX names the flag that would speed up training in float32 on this machine's CPU, if there is
// one. It says nothing if the user has chosen a dtype, or if modelPath is empty, because the embedded
// model trains in seconds.
func SuggestAMX(logger *slog.Logger, o model.Options, modelPath string) {
	if modelPath == "" || o.DType != "auto" || o.Engine == "portable" || !model.SupportsAMX() {
		return
	}
	logger.Info("this CPU has AMX, so a new job would train up to three times as fast with --dtype bf16; " +
		"every worker of that job then needs AMX")
}
