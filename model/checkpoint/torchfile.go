package checkpoint

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fsutil"
)

// torch.save writes a zip archive since PyTorch 1.6. Older files are a sequence of pickles that
// starts with legacyMagic.
var (
	zipMagic    = []byte("PK\x03\x04")
	legacyMagic = []byte("\x80\x02\x8a\x0al\xfc\x9cF\xf9 j\xa8P\x19.")
	lfsMagic    = []byte("version https://git-lfs.github.com/spec/")
)

// maxPickle limits the size of a state dict's pickle, which holds only names and shapes.
const maxPickle = 64 << 20

// parseWeights detects whether data is a torch.save or safetensors file and parses it.
func parseWeights(name string, data []byte) (*File, error) {
	if !bytes.HasPrefix(data, zipMagic) && !bytes.HasPrefix(data, legacyMagic) {
		if strings.HasSuffix(name, ".bin") && CheckLFS(data) == nil {
			return nil, fmt.Errorf("read %s: not a torch.save archive", name)
		}
		return Parse(name, data)
	}
	f := &File{name: name, data: data, metadata: make(map[string]string)}
	if err := f.parseTorch(); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return f, nil
}

// CheckLFS returns an error if data is a pointer of Git LFS in place of the file itself.
func CheckLFS(data []byte) error {
	if bytes.HasPrefix(data, lfsMagic) {
		return errors.New("is a Git LFS pointer, not the file itself: fetch it with git lfs pull")
	}
	return nil
}

// parseTorch reads a torch.save archive, in which data.pkl describes the tensors and data/KEY holds
// each uncompressed storage.
//
// If a tensor has several names, as tied weights do, it keeps shared.weight or else the
// alphabetically first, matching what Transformers writes to model.safetensors.
func (f *File) parseTorch() error {
	if bytes.HasPrefix(f.data, legacyMagic) {
		return f.parseLegacy()
	}

	archive, err := zip.NewReader(bytes.NewReader(f.data), int64(len(f.data)))
	if err != nil {
		return fmt.Errorf("archive of torch.save: %w", err)
	}

	root := ""
	files := make(map[string]*zip.File, len(archive.File))
	for _, z := range archive.File {
		files[z.Name] = z
		if dir, ok := strings.CutSuffix(z.Name, "/data.pkl"); ok && root == "" {
			root = dir
		}
	}

	if root == "" {
		return errors.New("is a zip archive without data.pkl, want one that torch.save wrote")
	}

	if order := files[root+"/byteorder"]; order != nil {
		text, err := readZip(order, 16)
		if err != nil {
			return err
		}
		if strings.TrimSpace(string(text)) != "little" {
			return fmt.Errorf("byteorder is %.16q, want \"little\"", text)
		}
	}

	pickled, err := readZip(files[root+"/data.pkl"], maxPickle)
	if err != nil {
		return err
	}

	result, err := unpickle(pickled)
	if err != nil {
		return err
	}

	return f.place(result, func(s pickleStorage) (uint64, error) {
		return locate(files[root+"/data/"+s.key], s, int64(len(f.data)))
	})
}

// place indexes the tensors of an unpickled state dict. begin returns the validated file offset of
// a storage.
func (f *File) place(result any, begin func(pickleStorage) (uint64, error)) error {
	dict, ok := result.(*pickleDict)
	if !ok {
		return fmt.Errorf("holds %s, want a dictionary of tensors", describe(result))
	}

	f.tensors = make(map[string]entry, len(dict.keys))
	for i, key := range dict.keys {
		name, ok := key.(string)
		if !ok {
			return fmt.Errorf("holds %s as a tensor's name, want a string", describe(key))
		}

		t, ok := dict.values[i].(*pickleTensor)
		if !ok {
			return fmt.Errorf("%.100q is %s, want a tensor", name, describe(dict.values[i]))
		}
		if f.Has(name) {
			return fmt.Errorf("tensor %.100q appears twice", name)
		}

		at, err := begin(t.storage)
		if err != nil {
			return fmt.Errorf("tensor %.100s: %w", name, err)
		}
		f.tensors[name] = t.entry(at)
	}

	f.dropAliases()
	f.names = slices.Sorted(maps.Keys(f.tensors))
	return nil
}

// locate returns the offset of storage s, which is entry z of an archive of fileSize bytes.
func locate(z *zip.File, s pickleStorage, fileSize int64) (uint64, error) {
	if z == nil {
		return 0, fmt.Errorf("its storage data/%.40s is missing", s.key)
	}
	if z.Method != zip.Store {
		return 0, fmt.Errorf("its storage %.100s is compressed, want it stored", z.Name)
	}

	size := dtypes[s.dtype].bits / 8
	if s.numel > z.UncompressedSize64/size {
		return 0, fmt.Errorf("its storage %.100s is %d bytes, want %d elements of %d: %w",
			z.Name, z.UncompressedSize64, s.numel, size, errTruncated)
	}

	start, err := z.DataOffset()
	if err != nil {
		return 0, fmt.Errorf("its storage %.100s: %w", z.Name, err)
	}
	if start < 0 || start > fileSize || s.numel > uint64(fileSize-start)/size {
		return 0, fmt.Errorf("its storage %.100s ends beyond the file's %d bytes: %w",
			z.Name, fileSize, errTruncated)
	}

	return uint64(start), nil
}

// entry returns the tensor's location, given the offset of its storage.
func (t *pickleTensor) entry(begin uint64) entry {
	e := entry{dtype: t.storage.dtype, shape: t.shape}
	if t.elements == 0 {
		return e
	}
	size := dtypes[t.storage.dtype].bits / 8
	e.begin = begin + t.offset*size
	e.end = begin + t.reach*size
	if !t.rowMajor() {
		e.strides = t.strides
	}
	return e
}

// dropAliases keeps one name for each set of identical tensor views.
func (f *File) dropAliases() {
	first := make(map[string]string)
	f.alias = make(map[string]bool)
	for _, name := range slices.Sorted(maps.Keys(f.tensors)) {
		e := f.tensors[name]
		if e.end == e.begin {
			continue
		}

		place := fmt.Sprint(e.dtype, e.begin, e.shape, e.strides)
		kept, ok := first[place]
		switch {
		case !ok:
			first[place] = name
		case name == "shared.weight":
			first[place] = name
			delete(f.tensors, kept)
			f.alias[kept] = true
		default:
			delete(f.tensors, name)
			f.alias[name] = true
		}
	}
}

// rowMajorCopy returns the elements of a tensor with strides in row-major order.
func rowMajorCopy(data []byte, e entry) []byte {
	size := int(dtypes[e.dtype].bits / 8)
	n := size
	for _, d := range e.shape {
		n *= d
	}

	out := make([]byte, 0, n)
	index := make([]int, len(e.shape))
	at := 0
	for len(out) < n {
		out = append(out, data[at*size:(at+1)*size]...)
		for i := len(index) - 1; i >= 0; i-- {
			index[i]++
			at += e.strides[i]
			if index[i] < e.shape[i] {
				break
			}
			at -= index[i] * e.strides[i]
			index[i] = 0
		}
	}

	return out
}

// readZip reads a file of an archive that is at most limit bytes long.
func readZip(z *zip.File, limit int64) ([]byte, error) {
	open := func(string) (io.ReadCloser, error) { return z.Open() }
	return fsutil.ReadAtMost(open, fmt.Sprintf("%.100s", z.Name), limit)
}
