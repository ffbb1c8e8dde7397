package snapfile

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Vault's command line takes a snapshot for whole when it is a tar, compressed by gzip, whose last
// file is named SHA256SUMS.sealed and not empty. The size of a file comes first in a tar, and that
// of a snapshot is not known before its end, so it lies there in parts:
//
//	conclave/00000001    the first MiB
//	conclave/00000002    and so on
//	SHA256SUMS.sealed    the SHA-256 of all parts together, in hex
const (
	partName = "conclave/%08d"
	sumName  = "SHA256SUMS.sealed"
	partSize = 1 << 20
)

// Packer packs a snapshot for Vault's command line. Close ends it; without that it is not whole.
type Packer struct {
	gzip  *gzip.Writer
	tar   *tar.Writer
	part  []byte
	parts int
	sum   hash.Hash
}

// NewPacker writes nothing before there is a part.
func NewPacker(w io.Writer) *Packer {
	z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // what is sealed gets no smaller
	return &Packer{gzip: z, tar: tar.NewWriter(z), sum: sha256.New()}
}

func (p *Packer) Write(b []byte) (n int, err error) {
	for n < len(b) {
		next := b[n:min(len(b), n+partSize-len(p.part))]
		p.part = append(p.part, next...)
		n += len(next)
		if len(p.part) == partSize {
			if err := p.flush(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

func (p *Packer) flush() error {
	p.parts++
	p.sum.Write(p.part)
	err := p.file(fmt.Sprintf(partName, p.parts), p.part)
	p.part = p.part[:0]
	return err
}

func (p *Packer) file(name string, text []byte) error {
	if err := p.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: int64(len(text))}); err != nil {
		return err
	}
	_, err := p.tar.Write(text)
	return err
}

// Close writes what is left.
func (p *Packer) Close() error {
	if len(p.part) > 0 {
		if err := p.flush(); err != nil {
			return err
		}
	}
	err := p.file(sumName, []byte(hex.EncodeToString(p.sum.Sum(nil))))
	return errors.Join(err, p.tar.Close(), p.gzip.Close())
}

// unpacked reads a snapshot from what a Packer has written. It remembers what is wrong.
type unpacked struct {
	tar   *tar.Reader
	parts int
	sum   hash.Hash
	err   error
}

// What a cluster has sealed gets hardly smaller by compression. So a snapshot that becomes many
// times larger is none, and would fill the memory before its end.
const (
	swelling  = 16 << 20 // what any may have
	swellings = 16       // and how many times the file
)

// counted counts what is read.
type counted struct {
	from io.Reader
	n    int64
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.from.Read(b)
	c.n += int64(n)
	return n, err
}

// swollen reads what was compressed, as long as it could be a snapshot.
type swollen struct {
	counted
	file *counted
}

func (s *swollen) Read(b []byte) (int, error) {
	if s.n > swelling+swellings*s.file.n {
		return 0, errors.New("it is too large when decompressed")
	}
	return s.counted.Read(b)
}

// unpack returns the snapshot in a file, which may be packed.
func unpack(r io.Reader) (io.Reader, error) {
	taken := &counted{from: r}
	in := bufio.NewReaderSize(taken, 64<<10)
	if begin, _ := in.Peek(2); !bytes.Equal(begin, []byte{0x1f, 0x8b}) {
		return in, nil
	}
	z, err := gzip.NewReader(in)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "the snapshot is damaged: it cannot be decompressed")
	}
	return &unpacked{tar: tar.NewReader(&swollen{counted{from: z}, taken}), sum: sha256.New()}, nil
}

func (u *unpacked) Read(b []byte) (int, error) {
	for u.err == nil {
		n := 0
		if u.parts > 0 {
			n, u.err = u.tar.Read(b)
			u.sum.Write(b[:n])
			if u.err != nil && u.err != io.EOF {
				u.err = fault.Wrap(u.err, fault.Invalid, "the snapshot is truncated or damaged; use another one")
			}
		}
		if u.parts == 0 || errors.Is(u.err, io.EOF) {
			u.err = u.next()
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, u.err
}

// next begins the next part. Its error is io.EOF after the last one, if all were whole.
func (u *unpacked) next() error {
	h, err := u.tar.Next()
	if err != nil {
		return fault.New(fault.Invalid, "the snapshot is truncated or damaged: its last file, %s, is missing", sumName)
	}
	u.parts++
	switch {
	case h.Typeflag != tar.TypeReg, h.Name != sumName && h.Name != fmt.Sprintf(partName, u.parts):
		return fault.New(fault.Invalid, "the snapshot contains the unexpected file %.100q", h.Name)
	case h.Size > partSize:
		return fault.New(fault.Invalid, "the snapshot is damaged: a part has the invalid size of %d bytes", h.Size)
	case h.Name != sumName:
		return nil
	}
	sum, err := io.ReadAll(u.tar)
	if err != nil || string(sum) != hex.EncodeToString(u.sum.Sum(nil)) {
		return fault.New(fault.Invalid, "the snapshot was altered: its checksum does not match")
	}
	if _, err := u.tar.Next(); err != io.EOF {
		return fault.New(fault.Invalid, "the snapshot is damaged: unexpected data after its last file")
	}
	return io.EOF
}
