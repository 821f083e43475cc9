package outputs

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/outputs/internal/eventpb"
	"github.com/dptune/dpt/internal/owned"
)

// This file writes scalars into an event file, as TensorBoard shows them.
//
// An event file is a sequence of records. Each holds its length, the length's checksum, a message
// tensorflow.Event and the message's checksum (TensorFlow's tsl/lib/io/record_writer.cc and
// core/util/event.proto). Values are 32-bit floats, which is what TensorBoard keeps of a scalar.

// EventFileName is the name of the event file. It is fixed, so that a running TensorBoard follows a
// resumed job.
const EventFileName = "events.out.tfevents.dpt"

// Scalar is a value with a tag, such as "train/loss".
type Scalar struct {
	Tag   string
	Value float64
}

// eventFile is an append-only event file.
type eventFile struct {
	f    *os.File
	size int64            // The length of the complete records.
	last map[string]int64 // The last step of each tag.
}

// openEventFile opens or creates the event file in dir, and truncates an incomplete last record.
func openEventFile(dir string) (_ *eventFile, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("TensorBoard event file: %w", err)
	}

	f, err := owned.OpenInPlace(filepath.Join(dir, EventFileName), 0o644)
	if err != nil {
		return nil, fmt.Errorf("TensorBoard event file: %w", err)
	}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()

	e := &eventFile{f: f, last: map[string]int64{}}
	e.size, err = readEvents(f, func(step int64, scalars []Scalar) {
		for _, s := range scalars {
			e.last[s.Tag] = step
		}
	})
	if err != nil {
		return nil, err
	}
	if e.size == 0 {
		return e, e.Reset()
	}

	if err := f.Truncate(e.size); err != nil {
		return nil, fmt.Errorf("TensorBoard event file: %w", err)
	}
	return e, nil
}

// Last returns the last step recorded for a tag, or -1.
func (e *eventFile) Last(tag string) int64 {
	if step, ok := e.last[tag]; ok {
		return step
	}
	return -1
}

// Reset removes all events.
func (e *eventFile) Reset() error {
	if err := e.f.Truncate(0); err != nil {
		return fmt.Errorf("TensorBoard event file: %w", err)
	}
	e.size = 0
	clear(e.last)
	return e.write(versionEvent(time.Now()))
}

// Add appends the values of a step.
func (e *eventFile) Add(step int64, at time.Time, scalars ...Scalar) error {
	if err := e.write(scalarEvent(step, at, scalars)); err != nil {
		return err
	}
	for _, s := range scalars {
		e.last[s.Tag] = step
	}
	return nil
}

// Close closes the file.
func (e *eventFile) Close() error { return e.f.Close() }

// Sync flushes the file to disk.
func (e *eventFile) Sync() error { return e.f.Sync() }

// write appends one record, and rolls it back on failure.
func (e *eventFile) write(event *eventpb.Event) error {
	data, err := proto.Marshal(event)
	if err != nil {
		return fmt.Errorf("TensorBoard event: %w", err)
	}

	record := appendRecord(nil, data)
	if _, err := e.f.WriteAt(record, e.size); err != nil {
		return errors.Join(fmt.Errorf("TensorBoard event file: %w", err), e.f.Truncate(e.size))
	}
	e.size += int64(len(record))
	return nil
}

// versionEvent returns the first event of a file, which names its format.
func versionEvent(at time.Time) *eventpb.Event {
	return &eventpb.Event{WallTime: wallTime(at), FileVersion: new("brain.Event:2")}
}

func scalarEvent(step int64, at time.Time, scalars []Scalar) *eventpb.Event {
	summary := &eventpb.Summary{}
	for _, s := range scalars {
		value := &eventpb.Value{Tag: new(s.Tag), SimpleValue: new(float32(s.Value))}
		summary.Values = append(summary.Values, value)
	}
	return &eventpb.Event{WallTime: wallTime(at), Step: new(step), Summary: summary}
}

func wallTime(at time.Time) *float64 { return new(float64(at.UnixMicro()) / 1e6) }

// recordChecksum returns the masked CRC-32C that TFRecord uses.
func recordChecksum(b []byte) uint32 {
	c := crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli))
	return (c>>15 | c<<17) + 0xa282ead8
}

func appendRecord(b, event []byte) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(len(event)))
	b = binary.LittleEndian.AppendUint32(b, recordChecksum(b[start:]))
	b = append(b, event...)
	return binary.LittleEndian.AppendUint32(b, recordChecksum(event))
}

// maxEvent is the size in bytes of the largest event that is read.
const maxEvent = 1 << 20

// readEvents calls f for each event and returns the length of the valid prefix of the file.
func readEvents(file io.Reader, f func(step int64, scalars []Scalar)) (size int64, err error) {
	r := bufio.NewReader(file)
	var head [8 + crc32.Size]byte // The header holds the length and its checksum.
	for {
		event, err := readRecord(r, head[:])
		if errors.Is(err, errCorruptEvent) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return size, nil
		}
		if err != nil {
			return size, fmt.Errorf("TensorBoard event file: %w", err)
		}

		step, scalars, ok := parseEvent(event)
		if !ok {
			return size, nil
		}

		size += int64(len(head) + len(event) + crc32.Size)
		if len(scalars) > 0 {
			f(step, scalars)
		}
	}
}

var errCorruptEvent = errors.New("corrupt record")

func readRecord(r io.Reader, head []byte) (event []byte, err error) {
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, err
	}

	n := binary.LittleEndian.Uint64(head)
	if recordChecksum(head[:8]) != binary.LittleEndian.Uint32(head[8:]) || n > maxEvent {
		return nil, errCorruptEvent
	}

	event = make([]byte, n+crc32.Size)
	if _, err := io.ReadFull(r, event); err != nil {
		return nil, err
	}
	if recordChecksum(event[:n]) != binary.LittleEndian.Uint32(event[n:]) {
		return nil, errCorruptEvent
	}

	return event[:n], nil
}

// parseEvent returns an event's step and scalars, ignoring other fields.
func parseEvent(b []byte) (step int64, scalars []Scalar, ok bool) {
	var event eventpb.Event
	if proto.Unmarshal(b, &event) != nil {
		return 0, nil, false
	}
	for _, v := range event.GetSummary().GetValues() {
		scalars = append(scalars, Scalar{Tag: v.GetTag(), Value: float64(v.GetSimpleValue())})
	}
	return event.GetStep(), scalars, true
}
