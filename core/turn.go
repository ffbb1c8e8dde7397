package core

import (
	"context"
	"hash/maphash"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// turnLines serialize writers of one record after they conflicted. Records share them by hash.
type turnLines [256]chan struct{}

// newTurnLines returns lines in which nobody waits.
func newTurnLines() *turnLines {
	l := new(turnLines)
	for i := range l {
		l[i] = make(chan struct{}, 1)
	}
	return l
}

// turn is that of one writer. The zero value holds none.
type turn struct{ held chan struct{} }

var turnSeed = maphash.MakeSeed()

// take gives up the turn that is held, and waits for that at a record.
func (t *turn) take(ctx context.Context, l *turnLines, record string) error {
	t.end()
	line := l[maphash.String(turnSeed, record)%uint64(len(l))]
	select {
	case line <- struct{}{}:
		t.held = line
		return nil
	case <-ctx.Done():
		return fault.Wrap(ctx.Err(), fault.Unavailable, "too many concurrent changes to this record; try again")
	}
}

// end lets the next writer go.
func (t *turn) end() {
	if t.held != nil {
		<-t.held
		t.held = nil
	}
}
