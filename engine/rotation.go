package engine

import (
	"context"
	"iter"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Rotation is set by engines whose secrets get new values by the rotation policies of a namespace.
// A name is the path of a secret inside the mount, as people write it.
type Rotation struct {
	// Secrets yields the names of what can be rotated, in order, with what is known of each.
	Secrets func(tx Tx) iter.Seq2[string, *Index]
	// Index returns what is known of one of them, nil when there is none. One that is deleted, and
	// can come back, is Gone.
	Index func(tx Tx, name string) (*Index, error)
	// Written returns when the present value was made.
	Written func(tx Tx, name string) (time.Time, error)
	// Describes is the path inside the mount that describes a secret without its value, and Changes
	// the one that gives it a new value. Who may read or write there may know of its rotation, or
	// begin one.
	Describes, Changes func(name string) string
	// Begin has the engine make a new value, and set it at its target, as Engine.Due does. The name
	// is Call.Path. It is nil for engines with Stages.
	Begin func(ctx context.Context, call *Call) error
	// Alternates reports whether two accounts take turns, so that the former value works until the
	// next rotation. Nil means never.
	Alternates func(tx Tx, name string) (bool, error)
	// Stages let core make the new value of a secret that the engine only keeps.
	Stages *Stages
}

// Stages replace the value of the secret that Call.Path names. Its readers find the new value as
// the pending one until it is promoted, and the one before as the previous one.
type Stages struct {
	// Value returns the value of a version, the present one for 0.
	Value func(call *Call, version uint32) (*conclavev1.Value, error)
	// Pending returns the pending value, nil when there is none.
	Pending func(call *Call) (*conclavev1.Value, error)
	// Generates reports whether Generate can do so for secrets of a class.
	Generates func(conclavev1.Class) bool
	// Generate returns a new random value in the form of the present one.
	Generate func(call *Call, password func() (string, error)) (*conclavev1.Value, error)
	// Propose makes a value the pending one. Nil takes that back.
	Propose func(call *Call, value *conclavev1.Value) error
	// Promote makes the pending value a new version, the current one. Expires is its expiry in Unix
	// seconds, unless values of the secret state their own; 0 leaves the expiry as it is.
	Promote func(call *Call, expires int64) (version uint32, err error)
	// End hides a version that was replaced.
	End func(call *Call, version uint32) error
}
