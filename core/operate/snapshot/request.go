package snapshot

import (
	"cmp"
	"io"
	"strings"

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

	Secret, Namespace, Mount                                                      string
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
		Secret: m.GetSecret(), Namespace: strings.Trim(cmp.Or(m.GetOnlyNamespace(), m.GetNamespace()), "/"), Mount: m.GetMount(),
		Verify: m.GetVerify(), Preview: m.GetPreview(), Credentials: m.GetCredentials(),
		MissingOnly: m.GetMissingOnly(), IncludeDestroyed: m.GetIncludeDestroyed(), AllowRetiredKeys: m.GetAllowRetiredKeys(),
	}
}

// CheckScope rejects a client's message that leaves its scope in doubt. The header is the request's
// namespace. The CLI of 0.7.0 drops the namespace that its user has given, so a message without any
// scope need not mean the whole cluster.
func CheckScope(m *conclavev1.RestoreSnapshotRequest, header string) error {
	r := NewRequest(m, nil)
	isLimited := r.selects() || r.Secret != "" || header != ""
	mayMerge := !r.Verify && !r.Credentials && len(r.Shares) == 0
	switch {
	case m.GetNamespace() != "" && strings.Trim(m.GetNamespace(), "/") != r.Namespace:
		return fault.New(fault.Invalid, "namespace and only_namespace differ; set only one of them")
	case mayMerge && !isLimited && m.GetNamespace() == "":
		return fault.New(fault.Invalid, `the restore names no scope: upgrade the CLI, or set namespace to "/" to restore the whole cluster`)
	}
	return nil
}

// Message is the inverse of NewRequest.
func (r *Request) Message() *conclavev1.RestoreSnapshotRequest {
	m := &conclavev1.RestoreSnapshotRequest{
		Shares: r.Shares, Changes: r.Changes, Logs: r.Logs,
		Secret: r.Secret, Namespace: r.Namespace, Mount: r.Mount,
		Verify: r.Verify, Preview: r.Preview, Credentials: r.Credentials,
		MissingOnly: r.MissingOnly, IncludeDestroyed: r.IncludeDestroyed, AllowRetiredKeys: r.AllowRetiredKeys,
	}
	if r.Secret == "" { // a leader of 0.7.0 obeys only this field
		m.OnlyNamespace = r.Namespace
	}
	return m
}

// OnlyVerifies reports whether the request changes nothing and reveals no path of a secret.
func (r *Request) OnlyVerifies() bool { return r.Verify && !r.Preview && r.Secret == "" }

// selects reports whether the request has options that only a restore into the own cluster has.
func (r *Request) selects() bool {
	isNamespace := r.Namespace != "" && r.Secret == ""
	return r.Mount != "" || isNamespace || r.MissingOnly || r.IncludeDestroyed
}

// check rejects options that would be ignored.
func (r *Request) check() error {
	badMount := r.Mount != "" && engine.CheckPath(r.Mount) != nil
	badNamespace := r.Namespace != "" && engine.CheckPlainPath(r.Namespace) != nil
	switch {
	case r.Preview && !r.Verify:
		return fault.New(fault.Invalid, "preview requires verify, so that nothing is changed")
	case r.Secret != "" && r.Credentials, r.selects() && (r.Secret != "" || r.Credentials):
		return fault.New(fault.Invalid, "restore either one secret, or credentials, or a selection of namespaces, mounts and secrets")
	case badMount, badNamespace:
		return fault.New(fault.Invalid, "a mount or namespace must be a path like team/api, without a leading or trailing slash")
	}
	return nil
}
