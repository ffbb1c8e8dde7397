package audit

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
	"github.com/conclave-secrets/conclave/internal/private"
)

// Cursor is how far a sink has delivered this node's log. It is a file in a directory beside the
// log's, such as audit-cursors/ID.json:
//
//	{"next":1042,"settings":"9f2c41d07a6b3e58"}
type Cursor struct {
	// Next is the first record that the receiver might not have.
	Next Position `json:"next"`
	// End is set for a sink that was changed or removed. It receives the records before End.
	End Position `json:"end,omitempty"`
	// Settings identifies the settings of a sink in the node's configuration.
	Settings string `json:"settings,omitempty"`
	// Name is that of the sink, if the cursor's ID does not have it.
	Name string `json:"name,omitempty"`
	// Lost says which records the receiver will never get, until an operator acknowledges it.
	Lost   string    `json:"lost,omitempty"`
	LostAt time.Time `json:"lost_at,omitzero"`
}

// Done reports whether a changed or removed sink has received all its records.
func (c Cursor) Done() bool { return c.End > 0 && c.Next >= c.End }

type cursors struct {
	mu    sync.Mutex
	saved map[string]Cursor
}

const cursorExtension = ".json"

func (l *Log) cursorDir() string { return l.dir + "-cursors" }

// loadCursors runs before any sink does, so that Needed is also right on a sealed node.
func (l *Log) loadCursors() error {
	l.cursors.saved = map[string]Cursor{}
	entries, err := os.ReadDir(l.cursorDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fault.Wrap(err, fault.Precondition, "cannot read the cursors of the audit sinks in %s: %v", l.cursorDir(), err)
	}
	for _, e := range entries {
		id, ok := strings.CutSuffix(e.Name(), cursorExtension)
		if !ok || !validNode(id) {
			continue
		}
		var c Cursor
		text, err := os.ReadFile(filepath.Join(l.cursorDir(), e.Name()))
		if err == nil && json.Unmarshal(text, &c) == nil && max(c.Next, c.End) <= l.SyncedTo() {
			l.cursors.saved[id] = c
			continue
		}
		// The cursor is damaged, or belongs to a log that was replaced. Repeating records is safe.
		l.logger.Warn("the cursor of an audit sink does not match the log; the sink starts again at the oldest record", "cursor", e.Name())
		c.End = 0
		if c.Next, err = l.Since(time.Time{}); err == nil {
			err = l.SaveCursor(id, c)
		}
		if err != nil {
			return fault.Wrap(err, fault.Precondition, "cannot reset the cursor %s in %s: %v", e.Name(), l.cursorDir(), err)
		}
	}
	return nil
}

// Cursors returns the saved cursors by their IDs.
func (l *Log) Cursors() map[string]Cursor {
	l.cursors.mu.Lock()
	defer l.cursors.mu.Unlock()
	return maps.Clone(l.cursors.saved)
}

// SaveCursor creates or replaces a cursor durably. One goroutine at a time saves an ID.
func (l *Log) SaveCursor(id string, c Cursor) error {
	if !validNode(id) {
		return fault.New(fault.Internal, "invalid cursor ID")
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	if err := os.Mkdir(l.cursorDir(), 0o700); err == nil {
		_ = fsync.Dir(filepath.Dir(l.dir)) // Without the directory, a sink starts at its creation again.
	}
	if err := private.Replace(filepath.Join(l.cursorDir(), id+cursorExtension), append(text, '\n')); err != nil {
		return err
	}
	l.cursors.mu.Lock()
	defer l.cursors.mu.Unlock()
	l.cursors.saved[id] = c
	return nil
}

// RemoveCursor deletes a cursor, which releases the files that it needed.
func (l *Log) RemoveCursor(id string) error {
	if err := os.Remove(filepath.Join(l.cursorDir(), id+cursorExtension)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	l.cursors.mu.Lock()
	defer l.cursors.mu.Unlock()
	delete(l.cursors.saved, id)
	return nil
}

// Needed returns the oldest record that retention must keep for a sink, or math.MaxUint64 if there
// is none.
func (l *Log) Needed() Position {
	needed := Position(math.MaxUint64)
	for _, c := range l.Cursors() {
		if !c.Done() {
			needed = min(needed, c.Next)
		}
	}
	return needed
}
