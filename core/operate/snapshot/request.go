package snapshot

import (
	"io"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/operate/lostwrites"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Request says what to do with a snapshot. conclavev1.RestoreSnapshotRequest documents the fields
// that it has too.
type Request struct {
	Archive io.Reader
	Shares  [][]byte
	Changes []*conclavev1.SnapshotChange
	Logs    []*conclavev1.ReplayedLog

	Secret, Namespace, Mount, OnlyNamespace                                       string
	Verify, Preview, Credentials, MissingOnly, IncludeDestroyed, AllowRetiredKeys bool

	// By names the caller.
	By string
	// Caller and Remote are what break-glass orders evaluate.
	Caller *access.Caller
	Remote string
	Do     lostwrites.Sender
}

// NewRequest returns the request of a message, whose data it ignores. The message may be nil.
func NewRequest(m *conclavev1.RestoreSnapshotRequest, file io.Reader) *Request {
	return &Request{
		Archive: file, Shares: m.GetShares(), Changes: m.GetChanges(), Logs: m.GetLogs(),
		Secret: m.GetSecret(), Namespace: m.GetNamespace(), Mount: m.GetMount(), OnlyNamespace: m.GetOnlyNamespace(),
		Verify: m.GetVerify(), Preview: m.GetPreview(), Credentials: m.GetCredentials(),
		MissingOnly: m.GetMissingOnly(), IncludeDestroyed: m.GetIncludeDestroyed(), AllowRetiredKeys: m.GetAllowRetiredKeys(),
	}
}

// Message is the inverse of NewRequest.
func (r *Request) Message() *conclavev1.RestoreSnapshotRequest {
	return &conclavev1.RestoreSnapshotRequest{
		Shares: r.Shares, Changes: r.Changes, Logs: r.Logs,
		Secret: r.Secret, Namespace: r.Namespace, Mount: r.Mount, OnlyNamespace: r.OnlyNamespace,
		Verify: r.Verify, Preview: r.Preview, Credentials: r.Credentials,
		MissingOnly: r.MissingOnly, IncludeDestroyed: r.IncludeDestroyed, AllowRetiredKeys: r.AllowRetiredKeys,
	}
}

// OnlyVerifies reports whether the request changes nothing and reveals no path of a secret.
func (r *Request) OnlyVerifies() bool { return r.Verify && !r.Preview && r.Secret == "" }

// selects reports whether the request has options that only a restore into the own cluster has.
func (r *Request) selects() bool {
	return r.Mount != "" || r.OnlyNamespace != "" || r.MissingOnly || r.IncludeDestroyed
}

// check rejects options that would be ignored.
func (r *Request) check() error {
	switch {
	case r.Preview && !r.Verify:
		return fault.New(fault.Invalid, "preview requires verify, so that nothing is changed")
	case r.Secret != "" && r.Credentials, r.selects() && (r.Secret != "" || r.Credentials):
		return fault.New(fault.Invalid, "restore either one secret, or credentials, or a selection of mounts and secrets")
	case r.Mount != "" && engine.CheckPath(r.Mount) != nil, r.OnlyNamespace != "" && engine.CheckPlainPath(r.OnlyNamespace) != nil:
		return fault.New(fault.Invalid, "a mount or namespace must be a path like team/api, without a leading or trailing slash")
	}
	return nil
}
