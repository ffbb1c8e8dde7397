// Package destination is the contract between a sync and the stores that receive its copies. Each
// store has a package below this one, which destinationtest checks.
//
// A destination only translates. What may be overwritten or deleted is decided in
// lifecycle/secretsync.
package destination

import (
	"bytes"
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Tag is the key of the tag that names the owner of a copy.
const Tag = "conclave-sync"

// Kind is a type of store.
type Kind struct {
	// Required and Optional are the settings that it uses, besides those that all stores have.
	Required, Optional []string
	// Audience is that of the federated tokens that it accepts.
	Audience string
	// Locate validates the settings, and returns the location as an import records it.
	Locate func(*conclavev1.SyncDestination) (string, error)
	// PerAccount says that the credentials decide which secrets a location has.
	PerAccount bool
	// Name converts a path with slashes to a name in the store.
	Name func(path string) string
	// IgnoresCase says that names that differ only in case are the same.
	IgnoresCase bool
	// Dated says that copies get the expiration date of their secret.
	Dated bool
	// Check rejects a name or value that the store cannot keep unchanged.
	Check func(name string, value content.Value) error
	// Open sends no request.
	Open func(*Connection) (Store, error)
}

// Store is safe for concurrent use. After an error of the kind fault.Unavailable that is not
// Throttled, a change may still take effect.
type Store interface {
	// Read returns nil if the name is free. It may omit the value if its version is the known one.
	Read(ctx context.Context, name, known string) (*Remote, error)
	// Write makes a value current and sets the owner. It restores a deleted secret, and keeps
	// other tags.
	Write(ctx context.Context, c Change) (Revision, error)
	// Delete uses the store's recoverable deletion, if it has one.
	Delete(ctx context.Context, name string, seen *Remote) error
}

// ErrAwaitsApproval says that the store has turned a change into an approval request.
var ErrAwaitsApproval = fault.New(fault.Denied, "the change awaits approval in the store")

// Revision identifies a value in a store.
type Revision struct {
	// ID tells a secret from a later one with the same name, if the store can.
	ID, Version string
}

// Remote is a secret in a store.
type Remote struct {
	Revision
	// Value is nil if it was not read.
	Value *content.Value
	// Expires is in seconds since 1970, or 0.
	Expires int64
	// Owner is the value of Tag.
	Owner string
	// Deleted says that the secret is recoverable, and blocks its name.
	Deleted bool
	// Managed says why the store changes the secret on its own, if it does.
	Managed string
	// Replicas are the other locations to which the store copies the secret. Unreplicated says why
	// one of them is outdated, if any is.
	Replicas     []string
	Unreplicated string
	// Native is what Write needs to preserve the other attributes.
	Native any
}

// Has reports whether the value that was read is the given one.
func (r *Remote) Has(value content.Value) bool {
	return r.Value != nil && bytes.Equal(r.Value.Data, value.Data)
}

// Change is a write.
type Change struct {
	Name, Owner string
	Value       content.Value
	// Expires is in seconds since 1970, or 0.
	Expires int64
	// Seen is the result of Read. A store that can compare and swap rejects the change if the
	// secret has changed since.
	Seen *Remote
	// Token has 32 to 64 characters, and is the same for each attempt of the change.
	Token string
}
