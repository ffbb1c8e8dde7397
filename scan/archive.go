package scan

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"runtime"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/mikelolasagasti/xz"
)

const (
	// An archive may expand to maxRatio times its size plus freeExpansion, in all layers together.
	// Each member counts as memberCost bytes at least.
	maxRatio, freeExpansion, memberCost = 200, 32 << 20, 512
	// A zip file is read from its end, so one inside another file is held in memory.
	smallZips, maxZips = 8 << 20, 96 << 20
	maxZstdWindow      = 16 << 20
	maxXZDictionary    = 64 << 20 // that of xz -9
)

var errExpansion = fmt.Errorf("the archive expands to more than %d times its size; extract it to scan the rest", maxRatio)

type kind int

const (
	kindText   kind = iota // or binary data of an unknown format, such as a database
	kindBinary             // a program, an image or a document
	kindTar
	kindZip
	kindGzip
	kindBzip2
	kindZstd
	kindXZ
	kindUnsupported
)

func kindOf(head []byte) kind {
	switch {
	case len(head) >= 512 && hasPrefix(head[257:], "ustar\x00", "ustar  \x00"):
		return kindTar
	case hasPrefix(head, "PK\x03\x04"):
		return kindZip
	case hasPrefix(head, "\x1f\x8b\x08"):
		return kindGzip
	case hasPrefix(head, "BZh") && len(head) > 10 && hasPrefix(head[4:], "1AY&SY"):
		return kindBzip2
	case hasPrefix(head, "\x28\xb5\x2f\xfd"):
		return kindZstd
	case hasPrefix(head, "\xfd7zXZ\x00"):
		return kindXZ
	case hasPrefix(head, "7z\xbc\xaf\x27\x1c", "Rar!\x1a\x07", "\x04\x22\x4d\x18"):
		return kindUnsupported
	case hasPrefix(head, "\x7fELF", "MZ\x90\x00", "MZx\x00", "\xcf\xfa\xed\xfe", "\x00asm", "!<arch>\n", "\xed\xab\xee\xdb", "%PDF-",
		"\x89PNG", "\xff\xd8\xff", "GIF87a", "GIF89a", "wOFF\x00", "wOF2\x00", "OggS\x00", "PACK\x00"):
		return kindBinary
	}
	return kindText
}

// expansion is the budget of an outermost archive. Only the goroutine that reads the archive uses
// it.
type expansion struct {
	size     func() int64
	expanded int64
	// buffered is the size of the nested zip files that are in memory.
	buffered int64
}

func (e *expansion) charge(n int) error {
	if e.expanded += int64(n); e.expanded > freeExpansion+maxRatio*e.size() {
		return errExpansion
	}
	return nil
}

// charged reads decompressed data within the budget.
type charged struct {
	io.Reader
	*expansion
}

func (c charged) Read(p []byte) (int, error) {
	if err := c.charge(0); err != nil {
		return 0, err
	}
	n, err := c.Reader.Read(p)
	c.expanded += int64(n)
	return n, err
}

func (j *job) readArchive(outer *source, kind kind, in *bufio.Reader, raw *meter, size int64) error {
	src := *outer
	if src.depth++; src.depth > j.options.ArchiveDepth {
		return fmt.Errorf("archives are nested more than %d deep; raise --archive-depth", j.options.ArchiveDepth)
	}
	if src.expansion == nil {
		src.expansion = &expansion{size: func() int64 { return max(size, raw.read) }}
	}
	var plain io.Reader
	var err error
	switch kind {
	case kindTar:
		return j.readTar(&src, in)
	case kindZip:
		if file, ok := raw.r.(*os.File); ok && size >= 0 {
			return j.readZip(&src, file, size)
		}
		return j.bufferZip(&src, in, size)
	case kindGzip:
		plain, err = gzip.NewReader(in)
	case kindBzip2:
		plain = bzip2.NewReader(in)
	case kindZstd:
		// With a concurrency of 1, the decoder has no goroutines to close.
		plain, err = zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
	case kindXZ:
		plain, err = xz.NewReader(in, maxXZDictionary)
	default:
		err = errors.New("7z, RAR and LZ4 archives are not supported; extract or exclude the file")
	}
	if err != nil {
		return err
	}
	return j.read(&src, charged{plain, src.expansion}, -1)
}

// member scans a file of an archive. It returns an error if the rest of the archive must be left
// out.
func (j *job) member(archive *source, name string, r io.Reader, size int64) error {
	src := *archive
	name = path.Clean("/" + strings.ReplaceAll(name, `\`, "/"))
	if src.format = ""; archive.layer != "" && archive.Path == archive.layer {
		src.Path = name
	} else {
		src.Path += "!" + name[1:]
	}
	if !j.leavesOut(src.Place) {
		if err := j.read(&src, r, size); errors.Is(err, errExpansion) {
			return err
		} else if err != nil {
			j.fail(src.Path, err)
		}
	}
	if err := j.ctx.Err(); err != nil {
		return err
	}
	return src.expansion.charge(memberCost)
}

func (j *job) readTar(src *source, in io.Reader) error {
	for archive := tar.NewReader(in); ; {
		header, err := archive.Next()
		switch {
		case err == io.EOF:
			return nil
		case err != nil && !errors.Is(err, tar.ErrInsecurePath):
			return err
		case header.Typeflag != tar.TypeReg && header.Typeflag != tar.TypeGNUSparse:
			continue
		}
		var content io.Reader = archive
		if header.Typeflag == tar.TypeGNUSparse || len(header.PAXRecords) > 0 { // holes expand
			content = charged{archive, src.expansion}
		}
		if err := j.member(src, header.Name, content, header.Size); err != nil {
			return err
		}
	}
}

func (j *job) readZip(src *source, file io.ReaderAt, size int64) error {
	archive, err := zip.NewReader(file, size)
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) {
		return err
	}
	for _, f := range archive.File {
		if !f.Mode().IsRegular() {
			continue
		}
		content, err := f.Open()
		if f.Flags&1 != 0 {
			err = errors.New("the file is encrypted")
		}
		if err != nil {
			j.fail(src.Path+"!"+f.Name, err)
			continue
		}
		err = j.member(src, f.Name, charged{content, src.expansion}, int64(min(f.UncompressedSize64, 1<<62)))
		if err := errors.Join(err, content.Close()); errors.Is(err, errExpansion) || j.ctx.Err() != nil {
			return err
		}
	}
	return nil
}

func (j *job) bufferZip(src *source, in io.Reader, size int64) error {
	e := src.expansion
	tooLarge := errors.New("the zip file is too large to be read inside another file or a stream; extract it and scan it as a file")
	if size < 0 {
		head, err := io.ReadAll(io.LimitReader(in, smallZips/2))
		if err != nil {
			return err
		}
		if in, size = io.MultiReader(bytes.NewReader(head), in), int64(len(head)); size == smallZips/2 {
			size = (maxZips - e.buffered) * 2 / 3 // the rest is for the zip files in it
		}
	}
	if size > maxZips-e.buffered {
		return tooLarge
	}
	if e.buffered <= smallZips && e.buffered+size > smallZips {
		j.largeZip.Lock()
		defer j.largeZip.Unlock()
		defer runtime.GC() // before the next one is allocated
	}
	e.buffered += size
	defer func() { e.buffered -= size }()
	file := bytes.NewBuffer(make([]byte, 0, size+1+bytes.MinRead))
	n, err := file.ReadFrom(io.LimitReader(in, size+1))
	if err != nil {
		return err
	}
	if n > size {
		return tooLarge
	}
	return j.readZip(src, bytes.NewReader(file.Bytes()), n)
}
