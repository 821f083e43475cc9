package checkpoint

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// legacyVersion is the format version used before PyTorch 1.6.
const legacyVersion = int64(1001)

// parseLegacy reads the format used before PyTorch 1.6. It has five pickles (magic number, version,
// system information, state dict and storage keys), followed by the storages, each prefixed with
// its element count.
func (f *File) parseLegacy() error {
	u := &unpickler{data: f.data, at: len(legacyMagic), storages: make(map[string]pickleStorage)}
	var parts [4]any
	for i := range parts {
		var err error
		parts[i], err = u.next()
		if err != nil {
			return err
		}
	}

	version := parts[0]
	machine := parts[1]
	result := parts[2]
	keys := parts[3]
	if version != legacyVersion {
		return fmt.Errorf("has the protocol version %s, want %d", describe(version), legacyVersion)
	}

	if d, ok := machine.(*pickleDict); ok {
		for i, key := range d.keys {
			if key == "little_endian" && d.values[i] != true {
				return errors.New("big-endian files are not supported")
			}
		}
	}

	list, ok := keys.(*pickleList)
	if !ok {
		return fmt.Errorf("has %s for its storages, want a list of keys", describe(keys))
	}

	begins := make(map[string]uint64, len(list.items))
	for _, item := range list.items {
		key, _ := item.(string)
		s, ok := u.storages[key]
		if !ok {
			return fmt.Errorf("storage %s is not used by any tensor", describe(item))
		}

		count, err := u.take(8)
		if err == nil && binary.LittleEndian.Uint64(count) != s.numel {
			return fmt.Errorf("storage %.40s has %d elements, want %d", key, binary.LittleEndian.Uint64(count), s.numel)
		}

		size := dtypes[s.dtype].bits / 8
		if err != nil || s.numel > uint64(len(f.data)-u.at)/size {
			return fmt.Errorf("storage %.40s of %d elements ends beyond the file's %d bytes: %w",
				key, s.numel, len(f.data), errTruncated)
		}

		begins[key] = uint64(u.at)
		u.at += int(s.numel * size)
	}

	return f.place(result, func(s pickleStorage) (uint64, error) {
		begin, ok := begins[s.key]
		if !ok {
			return 0, fmt.Errorf("its storage %.40s is missing", s.key)
		}
		return begin, nil
	})
}
