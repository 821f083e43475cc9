// Mkimage builds a single-layer container image from a directory, for import into containerd:
//
//	mkimage OUT.tar NAME:TAG DIR [COMMAND ...]
package main

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime"
)

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: mkimage OUT.tar NAME:TAG DIR [COMMAND ...]")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4:]); err != nil {
		fmt.Fprintln(os.Stderr, "mkimage:", err)
		os.Exit(1)
	}
}

func run(out, name, dir string, command []string) error {
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	if err := w.AddFS(os.DirFS(dir)); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}

	config, err := json.Marshal(map[string]any{
		"architecture": runtime.GOARCH,
		"os":           "linux",
		"config":       map[string]any{"Cmd": command, "User": "65532:65532", "Env": []string{"PATH=/usr/local/bin"}},
		"rootfs":       map[string]any{"type": "layers", "diff_ids": []string{"sha256:" + digest(layer.Bytes())}},
	})
	if err != nil {
		return err
	}

	manifest, err := json.Marshal([]map[string]any{
		{"Config": digest(config) + ".json", "RepoTags": []string{name}, "Layers": []string{"layer.tar"}},
	})
	if err != nil {
		return err
	}

	f, err := os.Create(out)
	if err != nil {
		return err
	}
	defer f.Close()

	image := tar.NewWriter(f)
	for _, file := range []struct {
		name string
		data []byte
	}{{digest(config) + ".json", config}, {"layer.tar", layer.Bytes()}, {"manifest.json", manifest}} {
		header := &tar.Header{Name: file.name, Mode: 0o644, Size: int64(len(file.data))}
		if err := image.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.Copy(image, bytes.NewReader(file.data)); err != nil {
			return err
		}
	}

	if err := image.Close(); err != nil {
		return err
	}
	return f.Close()
}

func digest(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }
