package adapter

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
)

// These keys of an adapter's metadata record how its inputs were tokenized.
const (
	keyVocabulary = "tokenizer_digest"
	keyTemplate   = "chat_template"
	keyArguments  = "chat_template_kwargs"
	keyOmitted    = "omit_from_prompt"
	keySentinels  = "keep_sentinels" // See tokenizer.WithSentinels.

	keyTruncationSide = "truncation_side"
)

// PEFTDirName is the directory of a run that holds its best adapter for Python, with a tokenizer.
const PEFTDirName = "adapter"

// RecordTokenizer adds a tokenizer's identity and chat format to an adapter's metadata.
func RecordTokenizer(metadata map[string]string, t tokenizer.Tokenizer) {
	metadata[keyVocabulary] = vocabularyOf(t)
	if tokenizer.KeepsSentinels(t) {
		metadata[keySentinels] = "true"
	}
	if tokenizer.TruncatesLeft(t) {
		metadata[keyTruncationSide] = "left"
	}
	if !tokenizer.DecoderOnly(t) {
		return
	}

	format := tokenizer.ChatFormatOf(t)
	arguments, _ := json.Marshal(format.Arguments) // They are booleans and strings.
	metadata[keyArguments] = string(arguments)
	metadata[keyTemplate] = format.Template
	if format.OmitFromPrompt != "" {
		metadata[keyOmitted] = format.OmitFromPrompt
	}
}

func vocabularyOf(t tokenizer.Tokenizer) string {
	return fmt.Sprintf("%x", tokenizer.VocabularyDigest(t))
}

// tokenizerDir returns the directory that may hold the tokenizer of the adapter at path, or "".
func tokenizerDir(path string) string {
	dir, isPEFT := adapterDir(path)
	if isPEFT {
		return dir
	}
	if name := filepath.Base(path); name == FileName || name == FinalFileName {
		return filepath.Join(dir, PEFTDirName)
	}
	return ""
}

// filesBeside returns the directory that holds tokenizer files for the adapter at path, or nil.
func filesBeside(path string) fs.FS {
	dir := tokenizerDir(path)
	if dir == "" {
		return nil
	}

	for _, name := range tokenizer.Files() {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil || fault.IsIO(err) { // A read reports it.
			return fsutil.DirFS(dir)
		}
	}
	return nil
}

// TokenizerFiles returns the files of the tokenizer that the adapter holds, if any.
func (file File) TokenizerFiles() (map[string][]byte, error) {
	if file.files == nil {
		return nil, nil
	}
	return tokenizer.ReadFiles(file.files)
}

// Tokenization is the tokenizer that an adapter was trained with.
type Tokenization struct {
	Tokenizer tokenizer.Tokenizer
	// Files is the adapter's directory if that supplies the vocabulary, and otherwise nil.
	Files fs.FS
}

// Tokenization returns the tokenizer with which the adapter was trained, in its chat format. base
// is the model's tokenizer or, if chosen is set, one that the user selected. If the adapter records
// a tokenizer, that must be base or, unless chosen is set, the one in the adapter's directory.
//
// An adapter of another tool records none. It uses the tokenizer or the chat template in its
// directory, if there is one and the user chose none.
func (file File) Tokenization(base tokenizer.Tokenizer, chosen bool) (out Tokenization, err error) {
	out.Tokenizer = base
	recorded := file.Metadata[keyVocabulary]
	mayUseOwn := !chosen && file.files != nil && recorded != vocabularyOf(base)
	if mayUseOwn && !file.FineTuned && tokenizer.HasVocabulary(file.files) {
		out.Files = file.files
		out.Tokenizer, err = ownTokenizer(file.files, base)
		if err != nil {
			return out, err
		}
		if out.Tokenizer == base {
			out.Files = nil
		}
	}

	format := tokenizer.ChatFormatOf(out.Tokenizer)
	format.Stop = tokenizer.ChatFormatOf(base).Stop
	switch {
	case recorded != "" && recorded != vocabularyOf(out.Tokenizer):
		return out, fmt.Errorf("it was trained with another tokenizer (%.12q, not %.12q); select that tokenizer",
			recorded, vocabularyOf(out.Tokenizer))
	case !tokenizer.DecoderOnly(out.Tokenizer):
		if file.Metadata[keySentinels] == "true" {
			out.Tokenizer = tokenizer.WithSentinels(out.Tokenizer)
		}
		return out, nil
	case recorded != "":
		out.Tokenizer, err = file.withRecordedFormat(out.Tokenizer, format, chosen)
		return out, err
	case mayUseOwn:
		own, err := tokenizer.ReadChatTemplate(file.files)
		if err != nil {
			return out, err
		}
		format.Template = cmp.Or(own, tokenizer.ChatFormatOf(base).Template)
	}

	out.Tokenizer, err = tokenizer.WithChatFormat(out.Tokenizer, format)
	return out, err
}

// ownTokenizer opens the tokenizer in an adapter's directory. It returns base if that has the same
// vocabulary, so that adapters share its memory and the model's settings still apply.
func ownTokenizer(files fs.FS, base tokenizer.Tokenizer) (tokenizer.Tokenizer, error) {
	own, err := tokenizer.OpenFS(files, "of the adapter")
	switch {
	case err != nil:
		return nil, err
	case tokenizer.DecoderOnly(own) != tokenizer.DecoderOnly(base):
		return nil, errors.New("its tokenizer is for another kind of model; remove the tokenizer's files")
	case vocabularyOf(own) == vocabularyOf(base):
		return base, nil
	}
	return own, nil
}

// withRecordedFormat returns t with the adapter's chat format instead of its own, which is format.
func (file File) withRecordedFormat(
	t tokenizer.Tokenizer, format tokenizer.ChatFormat, chosen bool,
) (tokenizer.Tokenizer, error) {
	trained := tokenizer.ChatFormat{
		Template: file.Metadata[keyTemplate], OmitFromPrompt: file.Metadata[keyOmitted], Stop: format.Stop,
	}
	if err := json.Unmarshal([]byte(file.Metadata[keyArguments]), &trained.Arguments); err != nil {
		return nil, fmt.Errorf("%s in its metadata: %w", keyArguments, err)
	}

	t, err := tokenizer.WithChatFormat(t, trained)
	if err != nil {
		return nil, err
	}
	if chosen && format.Template != trained.Template && format.Template != tokenizer.StandaloneTemplate(t) {
		return nil, errors.New("it was trained with another chat template than that of the selected tokenizer; " +
			"select no tokenizer to use the recorded template")
	}
	return t, nil
}
