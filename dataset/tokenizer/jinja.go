package tokenizer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"

	"github.com/ardanlabs/jinja"

	"github.com/dptune/dpt/internal/subprocess"
)

// A chat template is a program from an untrusted source, and these are its limits.
const (
	maxChatBytes   = 64 << 10 // This applies to the template and to each output.
	maxChatMemory  = 128 << 20
	maxChatSeconds = 2 // This is CPU time, so a busy machine does not change the result.
)

// subprocessArg is the only argument of a process that renders a chat template.
const subprocessArg = "internal-chat-template"

// isolate is set in programs that can act as that process.
var isolate bool

// MainIfSubprocess renders a chat template and exits if this package started the process. Call it
// first in the main function of a program that opens untrusted models. Templates then run in a
// subprocess whose CPU time and memory Linux limits. Otherwise they run in process, without limits.
func MainIfSubprocess() {
	isolate = true
	if len(os.Args) != 2 || os.Args[1] != subprocessArg {
		return
	}
	debug.SetGCPercent(-1) // Most endless loops then reach the memory limit long before the time limit.
	if err := subprocess.LimitRemaining(maxChatMemory, maxChatSeconds); err != nil {
		os.Exit(1)
	}

	var r renderRequest
	if err := json.NewDecoder(os.Stdin).Decode(&r); err != nil {
		os.Exit(1)
	}
	if err := json.NewEncoder(os.Stdout).Encode(r.renderAll()); err != nil {
		os.Exit(1)
	}
	os.Exit(0)
}

// renderRequest asks for the text of conversations, each with a generation prompt.
type renderRequest struct {
	Template, BOS, EOS string
	Conversations      [][]Message
}

// rendered is the output for one conversation, or the template's error.
type rendered struct{ Text, Error string }

// run returns one result per conversation.
func (r renderRequest) run() (results []rendered, _ error) {
	if len(r.Template) > maxChatBytes {
		return nil, fmt.Errorf("it has %d bytes, want at most %d", len(r.Template), maxChatBytes)
	}
	if !isolate {
		return r.renderAll(), nil
	}

	self, err := subprocess.Executable()
	if err != nil {
		return nil, err
	}

	input, _ := json.Marshal(r) // It consists of strings.
	cmd := exec.Command(self, subprocessArg)
	cmd.Stdin = bytes.NewReader(input)

	output, err := cmd.Output()
	if exit, ended := errors.AsType[*exec.ExitError](err); ended {
		if cause, _, _ := bytes.Cut(exit.Stderr, []byte("\n")); len(cause) > 0 {
			err = fmt.Errorf("%w: %.200s", err, cause)
		}
		return nil, fmt.Errorf("it crashed or needed more than %d MiB or %d seconds of CPU time (%v); "+
			"replace the template, or use another model", maxChatMemory>>20, maxChatSeconds, err)
	} else if err != nil {
		return nil, err
	}

	err = json.Unmarshal(output, &results)
	return results, err
}

func (r renderRequest) renderAll() []rendered {
	results := make([]rendered, len(r.Conversations))
	template, compileErr := compile(r.Template)
	for i, messages := range r.Conversations {
		err := compileErr
		if err == nil {
			results[i].Text, err = r.render(template, messages)
		}
		if err != nil {
			results[i] = rendered{Error: fmt.Sprintf("%.500v", err)}
		}
	}

	return results
}

func compile(source string) (_ *jinja.Template, err error) {
	defer recoverJinja(&err)
	return jinja.Compile(strings.TrimSuffix(source, "\n")) // Jinja removes one trailing newline.
}

func recoverJinja(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("jinja: %v", r)
	}
}

// render applies the template. The result must not depend on the time, so the date is the default
// of Llama 3's templates. Thinking is off, because targets are direct answers.
func (r renderRequest) render(template *jinja.Template, messages []Message) (text string, err error) {
	defer recoverJinja(&err)
	noClock := func([]jinja.Value, map[string]jinja.Value) (jinja.Value, error) {
		return jinja.None(), errors.New("results must not depend on the date; write a fixed one in the template")
	}

	var list []any
	for _, m := range messages {
		list = append(list, map[string]any{"role": m.Role, "content": m.Content})
	}

	text, err = template.RenderValues(map[string]jinja.Value{
		"messages":              jinja.FromGoValue(list),
		"add_generation_prompt": jinja.NewBool(true),
		"enable_thinking":       jinja.NewBool(false),
		"bos_token":             jinja.NewString(r.BOS),
		"eos_token":             jinja.NewString(r.EOS),
		"tools":                 jinja.None(),
		"documents":             jinja.None(),
		"date_string":           jinja.NewString("26 Jul 2024"),
		"strftime_now":          jinja.NewCallable("strftime_now", noClock),
	})
	if err == nil && len(text) > maxChatBytes {
		err = fmt.Errorf("its output has %d bytes, want at most %d", len(text), maxChatBytes)
	}

	return text, err
}
