package jobcmd

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/download"
	"github.com/dptune/dpt/internal/format"
)

// Fetch returns the "dpt fetch" command.
func Fetch() *cli.Command {
	var f coordFlags
	out := ""
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt fetch", "--coord ADDRESS JOB --out DIR",
		"Copies the files of a job that is over, by its name or id: the prompt, the adapter, metrics and settings. "+
			"Each is checked against its SHA-256. Files that are there already stay, and the same command goes on "+
			"where one was stopped.")
	cmd.Short = "Download a job's output files"
	cmd.MaxArgs = 1
	cmd.Examples = []cli.Example{
		{Command: "dpt fetch --coord trainer:7070 --insecure rte-1 --out runs/rte-1"},
		{
			Text:    "From a coordinator in Kubernetes, without a port to it",
			Command: "kubectl exec dpt-coord-0 -- dpt fetch rte-1 --out - | tar x",
		},
	}
	g := cmd.Group("Coordinator")
	f.bind(g)
	g.String(&out, "out", "`DIR` for the files; - writes a tar archive of them to standard output", cli.NotEmpty).
		DefaultText("the job's name")
	f.security.Bind(cmd.Group("Security"))
	log.Bind(cmd.Group("Logging"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if len(cmd.Args()) == 0 {
			return cmd.Usagef("no job given, want the name or id of one that is over")
		}
		if err := f.check(cmd); err != nil {
			return err
		}
		if out == "" {
			out = cmd.Args()[0]
		}
		if out == "-" {
			if file, ok := std.Out.(*os.File); ok && cli.IsTerminal(file) {
				return cmd.Usagef("--out -: standard output is a terminal, want a file or a pipe: | tar x")
			}
			return fetchArchive(ctx, &f, cmd.Args()[0], log, std)
		}
		return fetchJob(ctx, &f, cmd.Args()[0], out, log, std)
	}
	return cmd
}

// fetchArchive writes the files of a job to standard output, in a directory of the job's name.
func fetchArchive(ctx context.Context, f *coordFlags, job string, log cli.Log, std cli.IO) error {
	dir, err := os.MkdirTemp("", "dpt-fetch-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	// Files are checked before any of them is written.
	if err := fetchJob(ctx, f, job, filepath.Join(dir, job), log, cli.IO{Out: io.Discard, Err: std.Err}); err != nil {
		return err
	}
	w := tar.NewWriter(std.Out)
	if err := w.AddFS(os.DirFS(dir)); err != nil {
		return err
	}
	return w.Close()
}

// fetchJob copies the files of a job to a directory.
func fetchJob(ctx context.Context, f *coordFlags, job, dir string, log cli.Log, std cli.IO) error {
	a, err := f.asker()
	if err != nil {
		return err
	}
	line, _, logger := progress.Beside(std.Err, log)
	defer line.Stop()
	patient := a.withoutLimit().patient(logger)
	files, err := askUntilAvailable(ctx, patient,
		func(ctx context.Context, c grpc.ClientConnInterface) (list []*coordpb.JobFile, err error) {
			stream, err := coordpb.NewJobsClient(c).Files(ctx, &coordpb.ListFiles{Job: job})
			for err == nil {
				var file *coordpb.JobFile
				if file, err = stream.Recv(); err == nil {
					list = append(list, file)
				}
			}
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return list, err
		})
	if err != nil {
		return err
	}
	var size, all int64
	for _, file := range files {
		all += file.Size
	}
	for i, file := range files {
		if !fs.ValidPath(file.Path) || !filepath.IsLocal(filepath.FromSlash(file.Path)) {
			return cli.Final(fmt.Errorf("the coordinator names a file %q, want one within the job's directory",
				file.Path))
		}
		path := filepath.Join(dir, filepath.FromSlash(file.Path))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		want := download.File{Size: file.Size, Sum: file.Sha256}
		err := download.Fetch(ctx, path, want, jobFile(a, job, file.Path), download.Options{
			Logger: logger,
			Progress: func(there int64) {
				line.Draw(size+there, all, fmt.Sprintf("file %d of %d", i+1, len(files)),
					fmt.Sprintf("%s of %s", format.Bytes(size+there), format.Bytes(all)), file.Path)
			},
		})
		if err != nil {
			return err
		}
		size += file.Size
	}
	line.Stop()
	_, err = fmt.Fprintf(std.Out, "%s: %s, %s\n", dir, progress.Count(len(files), "file"), format.Bytes(size))
	return err
}

// jobFile gives the bytes of a job's file.
func jobFile(a *asker, job, path string) download.Source {
	return func(ctx context.Context, offset int64) (io.ReadCloser, error) {
		r, w := io.Pipe()
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, err := askReplicas(ctx, a.withoutLimit(),
				func(ctx context.Context, c grpc.ClientConnInterface) (none struct{}, err error) {
					m := &coordpb.ReadJobFile{Job: job, Path: path, Offset: offset}
					stream, err := coordpb.NewJobsClient(c).ReadFile(ctx, m)
					for err == nil {
						var piece *coordpb.FileChunk
						if piece, err = stream.Recv(); err == nil {
							var n int
							n, err = w.Write(piece.Data)
							offset += int64(n) // the next replica goes on from here
						}
					}
					if errors.Is(err, io.EOF) {
						err = nil
					}
					return none, err
				})
			if _, final := errors.AsType[*cli.FinalError](err); final {
				err = &download.PermanentError{Err: err}
			}
			w.CloseWithError(err) // nil is io.EOF
		}()
		return &jobFileReader{PipeReader: r, cancel: cancel, ended: ended}, nil
	}
}

type jobFileReader struct {
	*io.PipeReader
	cancel context.CancelFunc
	ended  chan struct{}
}

func (r *jobFileReader) Close() error {
	r.cancel()
	err := r.PipeReader.Close()
	<-r.ended
	return err
}
