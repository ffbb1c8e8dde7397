// Package turn makes writers of one record that got in each other's way go one after the other.
package turn

import (
	"context"
	"hash/maphash"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Lines are where writers wait. Records share them by their hash.
type Lines [256]chan struct{}

// NewLines returns lines in which nobody waits.
func NewLines() *Lines {
	l := new(Lines)
	for i := range l {
		l[i] = make(chan struct{}, 1)
	}
	return l
}

// Turn is that of one writer. The zero value holds none.
type Turn struct{ held chan struct{} }

var seed = maphash.MakeSeed()

// Take gives up the turn that is held, and waits for that at a record.
func (t *Turn) Take(ctx context.Context, l *Lines, record string) error {
	t.End()
	line := l[maphash.String(seed, record)%uint64(len(l))]
	select {
	case line <- struct{}{}:
		t.held = line
		return nil
	case <-ctx.Done():
		return fault.Wrap(ctx.Err(), fault.Unavailable, "too many concurrent changes to this record; try again")
	}
}

// End lets the next writer go.
func (t *Turn) End() {
	if t.held != nil {
		<-t.held
		t.held = nil
	}
}
