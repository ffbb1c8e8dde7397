package audit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// RetentionPath is the path of the event that a log writes before it deletes its oldest files. Its
// field "before" is the number of the first record that is kept.
const RetentionPath = "sys/audit/retention"

// maxSegmentAge is when a new file is started on a node with little traffic, so that its records
// can be compressed and deleted at all.
const maxSegmentAge = 24 * time.Hour

// Retention says what becomes of the closed files of a log. The zero value keeps them as they are.
type Retention struct {
	// Compress replaces each closed file with a compressed one.
	Compress bool
	// MaxAge deletes a file once its newest record is older. 0 means no limit.
	MaxAge time.Duration
	// MaxBytes deletes the oldest files while all files together are larger. 0 means no limit.
	MaxBytes int64
	// Needed returns the oldest record that has not been delivered. Its file and later ones are
	// kept. Nil means that nothing is needed.
	Needed func() Position
	// DeleteUndelivered lets MaxBytes, but not MaxAge, delete needed files.
	DeleteUndelivered bool
	// Now returns a time that has certainly come, or zero if none is known. MaxAge uses it if it is
	// before this machine's time. Nil means that the machine's clock is trusted.
	Now func() time.Time
}

// ErrUndelivered says that a log exceeds Retention.MaxBytes, because its oldest file is needed.
var ErrUndelivered = errors.New("the log exceeds its maximum size, but its oldest file has records that a sink has not delivered")

// Tidy applies a retention policy once, and brings the search index up to date. It must not run
// concurrently with itself.
func (l *Log) Tidy(ctx context.Context, r Retention) error {
	if r.Compress || r.MaxAge > 0 {
		if err := l.closeIfOld(ctx); err != nil {
			return err
		}
	}
	// Files that are due by age are not worth compressing, and the size counts after compression.
	byAge := l.prune(ctx, Retention{MaxAge: r.MaxAge, Needed: r.Needed, Now: r.Now})
	return errors.Join(byAge, l.finishClosed(ctx, r.Compress), l.prune(ctx, r), l.removeOrphanedIndexes())
}

// ShortenedTo returns when the log begins if MaxBytes has displaced records that MaxAge would have
// kept. Otherwise it returns the zero time.
func (l *Log) ShortenedTo(r Retention) time.Time {
	files, _ := segments(l.dir) // Tidy reports the error
	if r.MaxAge == 0 || r.MaxBytes == 0 || len(files) == 0 {
		return time.Time{}
	}
	total := int64(0)
	for _, path := range files {
		total += storedSize(path)
	}
	// Far below the limit, the old files were moved away, or the limit has been raised since.
	first, _ := segmentFirst(files[0])
	if began := begins(files[0]); first > 0 && total > r.MaxBytes/2 && time.Since(began) < r.MaxAge {
		return began
	}
	return time.Time{}
}

// closeIfOld starts a new file if the newest one is old.
func (l *Log) closeIfOld(ctx context.Context) error {
	files, err := segments(l.dir)
	if err != nil || len(files) == 0 {
		return err
	}
	newest := files[len(files)-1]
	first, _ := segmentFirst(newest)
	if began := begins(newest); began.IsZero() || time.Since(began).Abs() < maxSegmentAge {
		return nil
	}
	l.mu.Lock()
	if err = l.ready(); err == nil && l.chain.tree.size > first+1 {
		l.beginSegment()
	}
	end := Position(l.chain.tree.size)
	l.mu.Unlock()
	if err != nil {
		return err
	}
	return l.Synced(ctx, end)
}

// settled returns the segments whose header is on the disk. All but the last are closed: after a
// crash, Open does not go back to them.
func (l *Log) settled() ([]string, error) {
	files, err := segments(l.dir)
	for len(files) > 0 {
		if first, _ := segmentFirst(files[len(files)-1]); first < l.synced.Load() {
			break
		}
		files = files[:len(files)-1]
	}
	return files, err
}

// finishClosed indexes and compresses the closed files. A file that fails does not stop the others.
func (l *Log) finishClosed(ctx context.Context, compressed bool) error {
	files, failed := l.settled()
	for i := len(files) - 2; i >= 0 && ctx.Err() == nil; i-- {
		err := l.indexClosed(files[i])
		if err == nil && compressed {
			err = compress(ctx, files[i])
		}
		if err != nil && failed == nil && !errors.Is(err, fs.ErrNotExist) { // it is compressed, or was moved
			failed = fmt.Errorf("%s: %w", filepath.Base(files[i]), err)
		}
	}
	return failed
}

// prune deletes the oldest files that are beyond a limit.
func (l *Log) prune(ctx context.Context, r Retention) (blocked error) {
	if r.MaxAge == 0 && r.MaxBytes == 0 {
		return nil
	}
	files, err := l.settled()
	if err != nil {
		return err
	}
	sizes, total := make([]int64, len(files)), int64(0)
	for i, path := range files {
		sizes[i] = storedSize(path)
		total += sizes[i]
	}
	due, undelivered, expired := 0, false, r.expired(files)
	for ; due < len(files)-1; due++ {
		end, _ := segmentFirst(files[due+1])
		old := due < expired
		large := r.MaxBytes > 0 && total > r.MaxBytes
		needed := r.Needed != nil && uint64(r.Needed()) < end
		if needed && large && !r.DeleteUndelivered {
			blocked = ErrUndelivered
		}
		if blocked != nil || !large && (needed || !old) {
			break
		}
		total, undelivered = total-sizes[due], undelivered || needed
	}
	if due == 0 {
		return blocked
	}
	return errors.Join(blocked, l.deleteBefore(ctx, files[:due+1], undelivered))
}

// expired counts the oldest files that are beyond MaxAge. A file ends when the next one begins. A
// beginning in the future, or before that of an earlier file, is from a wrong clock and is ignored.
func (r Retention) expired(files []string) (n int) {
	if r.MaxAge == 0 {
		return 0
	}
	wall := time.Now()
	now, latest := wall, time.Time{}
	if r.Now != nil {
		if verified := r.Now(); verified.Before(now) {
			now = verified
		}
	}
	for i, path := range files {
		switch began := begins(path); {
		case began.IsZero(), began.After(wall), began.Before(latest):
		case now.Sub(began) <= r.MaxAge:
			return n
		default:
			n, latest = i, began
		}
	}
	return n
}

// deleteBefore deletes all files but the last. The event that tells Verify why they are missing is
// on the disk first.
func (l *Log) deleteBefore(ctx context.Context, files []string, undelivered bool) error {
	last := len(files) - 1
	first, _ := segmentFirst(files[0])
	before, _ := segmentFirst(files[last])
	event := &Record{Time: time.Now(), Kind: Event, Path: RetentionPath, Fields: []Field{
		{Name: "first", Value: strconv.FormatUint(first, 10)},
		{Name: "before", Value: strconv.FormatUint(before, 10)},
		{Name: "undelivered", Value: strconv.FormatBool(undelivered)},
	}}
	p, err := l.Append(event)
	if err == nil {
		err = l.Synced(ctx, p)
	}
	for _, path := range files[:last] {
		if err == nil {
			err = errors.Join(removeIfExists(path+compressedSuffix), removeIfExists(path))
		}
	}
	return err
}

// storedSize is what a segment takes on the disk, 0 if it is gone.
func storedSize(path string) (size int64) {
	for _, name := range []string{path, path + compressedSuffix} {
		if info, err := os.Lstat(name); err == nil {
			size += info.Size()
		}
	}
	return size
}
