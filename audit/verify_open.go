package audit

import (
	"context"
	"errors"
	"time"
)

// Verified is what VerifyTo has found.
type Verified struct {
	// Oldest is when the oldest file of the log begins. Truncated says that earlier files are gone.
	Oldest    time.Time
	Truncated bool
	// First is the number of the first record that was read, and Since its time.
	First uint64
	Since time.Time
	// Bad is nil if the records from First on match the head.
	Bad *Finding
}

// VerifyTo verifies the open log up to a signed head. It reads the files that have the last records
// before the head, and skips older files.
func (l *Log) VerifyTo(ctx context.Context, h *Head, records uint64) (Verified, error) {
	files, err := l.settled()
	if err != nil || len(files) == 0 {
		return Verified{}, errors.Join(err, errors.New("cannot list the audit log files"))
	}
	first, _ := segmentFirst(files[0])
	out := Verified{Oldest: begins(files[0]), Truncated: first > 0}
	for len(files) > 1 {
		if next, _ := segmentFirst(files[1]); next+records > h.Size {
			break
		}
		files = files[1:]
	}
	out.Since = begins(files[0])
	v := &verifier{against: []*Checkpoint{{Node: h.Node, Size: h.Size, Root: h.Root, Time: time.Now()}}}
	v.each = func([]byte) error {
		if len(v.against) == 0 {
			return errReached
		}
		return ctx.Err()
	}
	report, err := v.run(files)
	if err != nil && err != errReached {
		return out, err
	}
	if out.First, out.Bad = report.First, report.Bad; out.Bad == nil && report.Proven != h.Size {
		out.Bad = &Finding{Upto: h.Size - 1, Reason: "missing: the files were deleted or moved"}
	}
	return out, nil
}
