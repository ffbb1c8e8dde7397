package audit

import (
	"bufio"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/conclave-secrets/conclave/internal/fault"
)

var (
	errTorn     = errors.New("the last line is incomplete")
	errNoHeader = errors.New("the file does not start with an audit log header")
)

func errNewer(version int) error {
	return fault.New(fault.Precondition,
		"the audit log has format %d, written by a newer version of Conclave; this version supports format %d: use the newer version", version, format)
}

var lineBuffers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, maxLine) }}

// buffered returns a reader that can hold the longest line, until release. Allocating one takes
// longer than verifying a small file.
func buffered(in io.Reader) (r *bufio.Reader, release func()) {
	r = lineBuffers.Get().(*bufio.Reader)
	r.Reset(in)
	return r, func() {
		r.Reset(nil)
		lineBuffers.Put(r)
	}
}

// reader follows the lines of one segment.
type reader struct {
	in     *bufio.Reader
	chain  *chain
	header header
	first  []byte // the header's line, valid until next
	line   int    // lines that hold together
	good   int64  // bytes of them
}

// newReader reads the header of a segment. It must follow from the chain before it; without one,
// the header is trusted.
func newReader(in io.Reader, before *chain) (*reader, error) {
	r := &reader{in: bufio.NewReaderSize(in, maxLine), chain: before}
	line, err := r.read()
	switch {
	case err == io.EOF:
		return nil, errTorn
	case err == bufio.ErrBufferFull:
		return nil, errNoHeader
	case err != nil:
		return nil, err
	}
	h, account, err := parseHeader(line)
	if err != nil {
		return nil, err
	}
	r.header, r.first = h, line
	if before == nil {
		r.chain = &account
		return r, r.follow(line)
	}
	honest := slices.Equal(h.Tree, before.tree.edge)
	if err := r.follow(line); err != nil {
		return nil, err
	}
	if !honest {
		return nil, &Finding{Record: h.N, Line: 1, Reason: "altered: it does not match the preceding records"}
	}
	return r, nil
}

// next returns the next line, which is valid until the following call. The error is io.EOF at the
// end, errTorn at an unfinished end, and a *Finding where a line does not follow from those before
// it.
func (r *reader) next() ([]byte, error) {
	line, err := r.read()
	if err == bufio.ErrBufferFull {
		return nil, &Finding{Record: r.chain.tree.size, Line: r.line + 1, Reason: "damaged: the line is not terminated"}
	}
	if err != nil {
		return nil, err
	}
	return line, r.follow(line)
}

// read returns a line without its line feed.
func (r *reader) read() ([]byte, error) {
	line, err := r.in.ReadSlice('\n')
	if err == io.EOF && len(line) > 0 {
		return nil, errTorn
	}
	if err != nil {
		return nil, err
	}
	return line[:len(line)-1], nil
}

func (r *reader) follow(line []byte) error {
	if f := r.chain.follow(line); f != nil {
		f.Line = r.line + 1
		return f
	}
	r.line++
	r.good += int64(len(line)) + 1
	return nil
}
