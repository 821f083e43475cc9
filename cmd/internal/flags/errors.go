package flags

import (
	"strings"

	"github.com/dptune/dpt/internal/setting"
)

// NameInError returns err, which may be nil, with the settings that it names written as flags.
func NameInError(err error) error {
	return setting.Spell(err, func(name setting.Name) string {
		return "--" + strings.ReplaceAll(string(name), "_", "-")
	})
}
