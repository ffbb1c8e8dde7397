package audit

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/zstd"

	"github.com/conclave-secrets/conclave/internal/fsync"
)

// compress replaces a closed segment with its compressed form. The plain file is removed only when
// the other is on the disk and has been read back.
func compress(ctx context.Context, path string) error {
	in, err := openRegular(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer in.Close()
	temporary := filepath.Join(filepath.Dir(path), ".compressing"+compressedSuffix)
	if err := removeIfExists(temporary); err != nil {
		return err
	}
	out, err := createFile(temporary)
	if err != nil {
		return err
	}
	defer os.Remove(temporary)
	sum := sha256.New()
	if err := errors.Join(writeFrames(ctx, out, io.TeeReader(in, sum)), out.Sync(), out.Close()); err != nil {
		return err
	}
	if err := checkCopy(temporary, sum.Sum(nil)); err != nil {
		return err
	}
	if err := os.Rename(temporary, path+compressedSuffix); err != nil {
		return err
	}
	if err := fsync.Dir(filepath.Dir(path)); err != nil {
		return err
	}
	return removeIfExists(path)
}

// writeFrames writes a frame for each block, so that a search decompresses only the blocks that it
// needs.
func writeFrames(ctx context.Context, out io.Writer, in io.Reader) error {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	var frame, table []byte
	for plain, err := range blocksOf(in) {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		frame = encoder.EncodeAll(plain, frame[:0])
		if _, err := out.Write(frame); err != nil {
			return err
		}
		table = appendUint32s(table, uint32(len(frame)), uint32(len(plain)))
	}
	end := append(appendUint32s(nil, tableMagic, uint32(len(table)+footerSize)), table...)
	end = append(appendUint32s(end, uint32(len(table)/8)), 0)
	_, err = out.Write(appendUint32s(end, footerMagic))
	return err
}

func appendUint32s(b []byte, numbers ...uint32) []byte {
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	return b
}

func checkCopy(path string, want []byte) error {
	in, err := openSegment(path)
	if err != nil {
		return err
	}
	defer in.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, in); err != nil {
		return err
	}
	if string(sum.Sum(nil)) != string(want) {
		return errors.New("the compressed copy differs from the original")
	}
	return nil
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
