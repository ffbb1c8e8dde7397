package textfile

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"os"
)

// Limit is the most bytes that a reader accepts. The limits keep a wrong file from exhausting the
// memory. They are far above those of the server, because comments, escapes and UTF-16 make a file
// larger than its content.
type Limit int64

const (
	// MaxValue is for input that becomes part of one request, such as a secret or a policy.
	MaxValue Limit = 16 << 20
	// MaxDocument is for a file that is parsed locally, such as a configuration or a template.
	MaxDocument Limit = 64 << 20
	// Unlimited is for input that is valid at any size, such as the report of a scanner.
	Unlimited Limit = math.MaxInt64
)

func (l Limit) exceededBy(name string) error {
	return fmt.Errorf("%s exceeds %d MiB, the size limit of this input; check that it is the right file", name, l>>20)
}

// ReadFile returns the unaltered contents of a file.
func (l Limit) ReadFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return l.ReadAll(f, name)
	}
	if info.Size() > int64(l) {
		return nil, l.exceededBy(name)
	}
	return l.readInto(make([]byte, 0, info.Size()+bytes.MinRead), f, name)
}

// ReadAll returns the rest of a stream. The name is for the error.
func (l Limit) ReadAll(r io.Reader, name string) ([]byte, error) { return l.readInto(nil, r, name) }

func (l Limit) readInto(space []byte, r io.Reader, name string) ([]byte, error) {
	content := bytes.NewBuffer(space)
	n, err := content.ReadFrom(io.LimitReader(r, int64(l)))
	if err != nil {
		return nil, err
	}
	if n == int64(l) { // reading one more byte into content would double its size
		if more, _ := io.CopyN(io.Discard, r, 1); more > 0 {
			return nil, l.exceededBy(name)
		}
	}
	return content.Bytes(), nil
}

// ReadLines returns the Lines of a file whose line ends mean nothing, such as settings or PEM.
func (l Limit) ReadLines(name string) ([]byte, error) {
	file, err := l.ReadFile(name)
	if IsUnmarked(file) {
		return nil, fmt.Errorf("%s: %w", name, ErrUnmarked)
	}
	return Lines(file), err
}
