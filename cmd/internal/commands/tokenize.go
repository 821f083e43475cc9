package commands

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// tokenizeCommand returns the "dpt tokenize" command.
func tokenizeCommand() *cli.Command {
	var spec string
	var eos bool
	cmd := cli.NewCommand("dpt tokenize", "--tokenizer FILE|DIR|byte [--eos] < strings.jsonl",
		"Read one JSON string per line and write its token IDs as a JSON array. The IDs match the tokenizers "+
			"of Transformers, or SentencePiece where the two differ. Output is streamed.")
	cmd.Short = "Convert text to token IDs"
	cmd.Examples = []cli.Example{{Command: `echo '"Is this it? <extra_id_0>"' | dpt tokenize --tokenizer ` +
		`./t5-large/spiece.model --eos`}}
	g := cmd.Group("Tokenizer")
	flags.BindTokenizer(g, &spec).Required()
	g.Bool(&eos, "eos", "append the ID of </s>")

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		tok, err := flags.OpenTokenizer(spec, "")
		if err != nil {
			return err
		}
		return tokenize(newLineReader(ctx, "standard input", std.In), tok, eos, std.Out)
	}

	return cmd
}

func tokenize(in *lineReader, tok tokenizer.Tokenizer, eos bool, w io.Writer) (err error) {
	out := bufio.NewWriterSize(w, 256<<10)
	// Flush earlier output even if a line is invalid.
	defer func() { err = errors.Join(err, out.Flush()) }()

	in.source.OnPause = func() error {
		if out.Flush() != nil {
			return io.EOF // bufio keeps the error, and the deferred Flush returns it.
		}
		return nil
	}

	var text string
	encoder := json.NewEncoder(out)
	for {
		line, err := in.next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}

		if err := in.unmarshal(line, &text, "a JSON string"); err != nil {
			return err
		}
		if bytes.Equal(bytes.TrimSpace(line), []byte("null")) { // Unmarshal accepts null silently.
			return in.errorf("found null, want a JSON string")
		}

		ids := append([]int32{}, tok.Encode(text)...) // A nil slice would be encoded as null.
		if eos {
			ids = append(ids, tok.EOSID())
		}

		if err := encoder.Encode(ids); err != nil {
			return nil // The deferred Flush returns the error.
		}
	}
}
