package hub

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/net/download"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
)

// huggingface_hub caches single files, so a snapshot may lack some that change what a model computes.
// Transformers, for example, omits the pooling of a sentence encoder. Only a marker proves that the
// commit lacks a file too.

const (
	generationFile = "generation_config.json"
	modulesFile    = "modules.json"

	// probeTimeout is the time that a start with a usable snapshot waits for the hub.
	probeTimeout = 3 * time.Second
	// probePause is the time after which a process asks an unreachable hub again.
	probePause = 10 * time.Minute
)

// failedProbes maps the endpoint and cache of a client to its last failedProbe. A start opens its model
// and adapter several times, each with a new client, and must wait only once.
var failedProbes sync.Map

type failedProbe struct {
	at  time.Time
	err error
}

// configFiles returns the files that say what a model computes. They include those that reveal an adapter
// beside it, and the input format of its training.
func configFiles() []string {
	return append(checkpoint.ConfigFiles(), adapter.ConfigFile, adapter.FineTunedFile)
}

// smallFiles returns the files that a model may have besides its weights.
func smallFiles() []string { return append(configFiles(), tokenizer.Files()...) }

// completeModel downloads the files that a cached model lacks. If the hub is unreachable, the model is
// used as it is.
func (c *Client) completeModel(ctx context.Context, r Repo, commit string) error {
	missing, err := c.findMissing(ctx, r, commit, smallFiles())
	if err != nil {
		// The other files are either fetched by every library, or useless without these.
		decisive := modulesFile
		if arch, err := model.ReadArchitecture(c.snapshot(r, commit)); err == nil && arch.Info().Generates {
			decisive = generationFile
		}
		if ctx.Err() == nil && c.isUnknown(r, commit, decisive) {
			c.Logger.Warn("the cached model may be incomplete; load it once while the hub is reachable",
				"model", r.Name, "may_lack", decisive, "reason", err)
		}
		return context.Cause(ctx)
	}

	slices.Reverse(missing) // modules.json then follows the files that it lists.
	_, err = c.Fetch(ctx, r, commit, missing)
	isConfig := func(name string) bool { return slices.Contains(configFiles(), name) }
	switch {
	case err == nil:
	case slices.ContainsFunc(missing, isConfig):
		return fmt.Errorf("complete the cached model %s: %w; to use it as it is, set HF_HUB_OFFLINE=1", r, err)
	default:
		c.Logger.Warn("the cached model lacks files of its tokenizer", "model", r.Name, "reason", err)
	}
	return context.Cause(ctx)
}

// completeAdapter downloads the tokenizer of a cached adapter, which other programs omit. If the hub
// is unreachable, it only warns.
func (c *Client) completeAdapter(ctx context.Context, r Repo, commit string) {
	missing, err := c.findMissing(ctx, r, commit, tokenizer.Files())
	if err == nil {
		_, err = c.Fetch(ctx, r, commit, missing)
	}
	if err != nil {
		c.Logger.Warn("the cached adapter may lack its tokenizer; load it once while the hub is reachable",
			"adapter", r.Name, "reason", err)
	}
}

// findMissing returns those of the named files that the commit has and its snapshot lacks. It asks the
// hub only if the cache does not tell, and makes one short attempt.
func (c *Client) findMissing(ctx context.Context, r Repo, commit string, names []string) ([]string, error) {
	names = slices.DeleteFunc(names, func(name string) bool { return !c.isUnknown(r, commit, name) })
	if len(names) == 0 {
		return nil, nil
	}
	if c.Offline {
		return nil, errOffline
	}

	key := [2]string{c.Endpoint, c.Cache}
	if last, ok := failedProbes.Load(key); ok && time.Since(last.(failedProbe).at) < probePause {
		return nil, last.(failedProbe).err
	}

	short, cancel := context.WithTimeout(ctx, min(probeTimeout, cmp.Or(c.RequestTimeout, probeTimeout)))
	defer cancel()
	_, files, err := c.listOnce(short, Repo{Kind: r.Kind, Name: r.Name, Revision: commit})
	if err != nil {
		if _, answered := errors.AsType[*download.PermanentError](err); !answered && ctx.Err() == nil {
			failedProbes.Store(key, failedProbe{time.Now(), err})
		}
		return nil, err
	}
	return c.markAbsent(r, commit, names, files), nil
}

// isUnknown reports whether the cache has neither a file nor its absence marker.
func (c *Client) isUnknown(r Repo, commit, name string) bool {
	_, notCached := os.Stat(filepath.Join(c.snapshot(r, commit), filepath.FromSlash(name)))
	_, notMarked := os.Stat(c.absenceMarker(r, commit, name))
	return notCached != nil && notMarked != nil
}

// markAbsent returns the names that are among a commit's files, and writes a marker for each other one.
func (c *Client) markAbsent(r Repo, commit string, names, files []string) (present []string) {
	for _, name := range names {
		if slices.Contains(files, name) {
			present = append(present, name)
			continue
		}

		// A marker only saves a request, so the cache may be read-only.
		marker := c.absenceMarker(r, commit, name)
		_ = os.MkdirAll(filepath.Dir(marker), 0o777)
		_ = os.WriteFile(marker, nil, 0o666)
	}
	return present
}

// absenceMarker returns the path of the empty file by which huggingface_hub, too, records that a
// commit lacks a file.
func (c *Client) absenceMarker(r Repo, commit, name string) string {
	return filepath.Join(c.Cache, r.folder(), ".no_exist", commit, filepath.FromSlash(name))
}

// AsTrained returns the directory of a model as a run or an adapter saw it, given the digest that it
// records in hexadecimal. That is dir, unless dir is a snapshot that lacked configuration files at the
// time. The result is then a snapshot of the same name without them.
func AsTrained(dir, digest string, logger *slog.Logger) string {
	r, isSnapshot := Origin(dir)
	if !isSnapshot || digest == "" || !dependsOnOptionalFiles(dir) {
		return dir
	}
	ckpt, err := checkpoint.OpenModel(dir)
	if err != nil {
		return dir // The caller's load reports it.
	}
	defer ckpt.Close()

	// All of these digests and the caller's load share one pass over the weights.
	sentenceFiles := checkpoint.ConfigFiles()[2:]
	for _, view := range []struct {
		name    string
		omitted []string
	}{
		{"", nil},
		{"dpt-without-modules", sentenceFiles},
		{"dpt-config-only", append([]string{generationFile}, sentenceFiles...)},
	} {
		got, err := model.DigestWithout(ckpt, view.omitted)
		if err != nil || hex.EncodeToString(got[:]) != digest {
			continue
		}
		if view.omitted == nil {
			break
		}

		partial := filepath.Join(dir, "..", "..", "..", view.name, r.folder(), "snapshots", r.Revision)
		if err := linkSnapshot(dir, partial, view.omitted); err != nil {
			logger.Warn("cannot restore the incomplete model of the training", "model", r.Name, "reason", err)
			break
		}
		logger.Info("the training used an incomplete copy of the model, so the same files are left out", "dir", partial)
		return partial
	}
	return dir
}

// dependsOnOptionalFiles reports whether a model would have another digest with config.json alone. It
// reads no weights.
func dependsOnOptionalFiles(dir string) bool {
	files, err := checkpoint.ReadConfigFiles(fsutil.DirFS(dir))
	if err != nil {
		return false
	}
	whole, wholeErr := model.ParseArchitecture(func(name string) []byte { return files[name] })
	maps.DeleteFunc(files, func(name string, _ []byte) bool { return name != checkpoint.ConfigFiles()[0] })
	bare, bareErr := model.ParseArchitecture(func(name string) []byte { return files[name] })
	if wholeErr != nil || bareErr != nil {
		return wholeErr == nil
	}
	return !bytes.Equal(whole.Canonical(), bare.Canonical()) || whole.Info().GenerationStart != nil
}

// linkSnapshot links the model and tokenizer files of one directory in another, except the omitted ones.
func linkSnapshot(from, to string, omitted []string) error {
	weights, others, err := checkpoint.ModelFiles(fsutil.DirFS(from))
	if err != nil {
		return err
	}

	for _, name := range slices.Concat(weights, others, tokenizer.Files()) {
		source := filepath.Join(from, filepath.FromSlash(name))
		if _, err := os.Stat(source); err != nil || slices.Contains(omitted, name) {
			continue
		}

		link := filepath.Join(to, filepath.FromSlash(name))
		target, err := filepath.Rel(filepath.Dir(link), source)
		if err == nil {
			err = os.MkdirAll(filepath.Dir(link), 0o777)
		}
		if err == nil {
			err = os.Symlink(target, link)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}
