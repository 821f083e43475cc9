package progress

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
)

func TestBarEscapesOnlyForeignText(t *testing.T) {
	var screen strings.Builder
	b := NewBar(cli.Escaped(&screen))
	b.Draw(0, 0, "step\a")
	fmt.Fprintln(b.Above(), "\x1b]0;title")
	if want := "step\ufffd" + clearLine + `\u001b]0;title` + "\nstep\ufffd"; screen.String() != want {
		t.Errorf("got %q, want %q", screen.String(), want)
	}
}
