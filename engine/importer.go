package engine

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Importer stores what no ordinary route accepts, such as the hash of a secret ID. Each function
// can be nil.
type Importer struct {
	// Put stores an item or its newer state, and returns its records, the item's own first. It
	// rejects an item before it writes anything. For a lease, it sets Call.Lease.
	Put func(ctx context.Context, call *Call, item *conclavev1.ImportItem) (records []string, err error)
	// Remove replaces the plain deletion of one of those records.
	Remove func(ctx context.Context, call *Call, record string) error
	// Reserve keeps the credential in Call.Path from being generated.
	Reserve func(call *Call) error
	// Probe returns the test of the mount's server, or nil if it has none. In a mount with several
	// servers, Call.Path names the settings of one.
	Probe func(call *Call) (Probe, error)
}

// Probe contacts a server that Vault still uses, and changes nothing there. It must not use the
// transaction. NotCovered says what a success does not show.
type Probe func(ctx context.Context) (notCovered string, err error)

// ErrNotImportable rejects an item that belongs in another type of mount.
var ErrNotImportable = fault.New(fault.Invalid, "this type of mount does not accept this kind of item")

// ErrOnHold rejects what only Vault may do during a rehearsal.
var ErrOnHold = fault.New(fault.Precondition, "this was imported from Vault, and is on hold until the cut-over; use Vault, or see 'conclave import status'")

// Suggestion is a setting that could be stricter.
type Suggestion struct {
	// Path is that of the item in its mount. Detail continues a sentence that begins with it.
	Path, Detail string
	// Fix has the arguments of "conclave write", or is empty if there is no general fix.
	Fix string
}
