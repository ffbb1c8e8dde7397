package audit

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
)

// tight is a file on a disk that has room for so many bytes more.
type tight struct {
	*os.File
	room *int
}

func (f *tight) Write(b []byte) (int, error) {
	n, err := f.File.Write(b[:min(len(b), *f.room)])
	if *f.room -= n; err == nil && n < len(b) {
		err = &fs.PathError{Op: "write", Path: f.Name(), Err: syscall.ENOSPC}
	}
	return n, err
}

// A line that a full disk has cut goes on where it stopped once there is room, and the log holds
// together.
func TestLogGoesOnWhenRoomIsMade(t *testing.T) {
	t.Parallel()
	const pieces = 20
	room, made := 0, 0
	dir := t.TempDir()
	l := open(t, Options{
		Dir: dir, SegmentBytes: 500,
		create: func(path string) (file, error) {
			f, err := createFile(path)
			if err != nil {
				return nil, err
			}
			return &tight{f.(*os.File), &room}, nil
		},
		MakeRoom: func() bool {
			made++
			room += 101
			return made <= pieces
		},
	})
	written := 0
	var err error
	for ; err == nil; written++ {
		var p Position
		if p, err = l.Append(&Record{Kind: Event, ID: "x"}); err == nil {
			err = l.Written(t.Context(), p)
		}
	}
	if !errors.Is(err, syscall.ENOSPC) || written < 5 {
		t.Fatalf("%d records were written, then: %v", written, err)
	}
	report, err := Verify(dir)
	if err != nil || report.Bad != nil || int(report.Next) < written {
		t.Errorf("the log does not hold together: %+v, %v", report, err)
	}
}
