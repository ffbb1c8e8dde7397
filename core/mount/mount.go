// Package mount finds what answers a path: the mount that it lies in, and the route there.
package mount

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// TablePath is the one record that names all mounts. Every write under a mount is guarded by it.
const TablePath = "core/mounts"

// Table is the decoded record, ready for routing.
type Table struct {
	Record *peerv1.MountTable
	ByPath map[string]*Mount
	// Removed mounts are there until their last lease has ended.
	Removed []*Mount
}

// Mount is an engine at a path.
type Mount struct {
	Engine  *engine.Engine
	Prefix  string // of its records in the state
	Options engine.Options
	// BuiltIn mounts belong to core: their handlers learn who calls.
	BuiltIn bool
	// Method says that it is an auth method.
	Method bool
	// Accessor names the mount for good, and Config is that of an auth method.
	Accessor string
	Config   *conclavev1.AuthMethodConfig
	// UsualTTL and MaxTTL are those of leases; 0 means the usual time.
	UsualTTL, MaxTTL time.Duration
}

// Target is what answers an operation.
type Target struct {
	Namespace string
	Mount     *Mount
	Route     *engine.Route
	Rest      string
}

// MaxPath is how many bytes the path of a mount has at most.
const MaxPath = 128

// Auth begins the paths of auth methods. They are mounts like others, but what is mounted there
// decides who callers are: it takes rights of its own to change them.
const Auth = "auth/"

// Below these lie the leases of mounts, and the changes that they make outside of the cluster, by
// the prefix of the mount's records.
const (
	Leases  = state.LeasesPrefix
	Intents = state.IntentsPrefix
	// promises changes with each record that is added below them.
	promises = "core/leases-fence"
)

// Promise notes in a namespace that a lease or an intent is added. It guards nothing, so those who
// add some do not get in each other's way.
func Promise(tx *state.Tx) { tx.Put(promises, new(engine.Record)) }

// Promises reports whether a mount has leases or intents, or any mount of the namespace if prefix
// is empty. The transaction commits only if none is added meanwhile.
func Promises(tx *state.Tx, prefix string) bool {
	tx.Guard(promises)
	return promised(tx.View, prefix)
}

func promised(v *state.View, prefix string) bool {
	for _, kind := range []string{Leases, Intents} {
		for range v.Scan(kind+prefix, "") {
			return true
		}
	}
	return false
}

// Revoke ends the leases below a path that begins with the prefix of their mount and ends with a
// slash: all that were given or renewed before the transaction. They end for their holders at once,
// however many there are, and the leader takes back what they cover.
func Revoke(tx *state.Tx, path string) {
	tx.Put(state.RevokedPrefix+path, new(engine.Record))
}

// All is the path of all leases in a namespace and those in it, for Revoke.
const All = "~all"

// Retire takes a removed mount out of the table, and reports whether that is done. It is not while
// there is something to take back. Nothing is added any more, so this does not depend on what other
// mounts give meanwhile.
func Retire(tx *state.Tx, prefix string) (done bool, err error) {
	table, err := state.Read(tx, TablePath, new(peerv1.MountTable))
	i := slices.IndexFunc(table.GetRemoved(), func(e *peerv1.MountTable_Entry) bool { return e.Id+"/" == prefix })
	if err != nil || i < 0 {
		return true, err
	}
	if promised(tx.View, prefix) {
		return false, nil
	}
	table.Removed = slices.Delete(table.Removed, i, i+1)
	return true, state.Write(tx, TablePath, table, 0)
}

// Tokens is the path of the built-in auth method that looks after tokens.
const Tokens = Auth + "token"

// AccessorOf names a mount for good, wherever it moves.
func AccessorOf(e *peerv1.MountTable_Entry) string {
	kind, _, _ := strings.Cut(e.Mount.Path, "/")
	if kind == "auth" {
		return "auth_" + e.Mount.Type + "_" + e.Id[:min(8, len(e.Id))]
	}
	engine, _ := vaultType(e.Mount.Type)
	return engine + "_" + e.Id[:min(8, len(e.Id))]
}

// unlabelled is what a call is about that may answer something secret and has no label: no pin fits
// it.
var unlabelled = []string{""}

// Environments are those that a call is about. The input is nil when only the path is in question.
func (t Target) Environments(call *engine.Call, input proto.Message) ([]string, error) {
	switch {
	case !t.Mount.Secrets(), t.Route.Verb.Lists():
		return nil, nil
	case t.Route.Environments == nil:
		return unlabelled, nil
	}
	return t.Route.Environments(call, input)
}

// Secrets reports whether the mount is one of a secret engine.
func (m *Mount) Secrets() bool { return !m.BuiltIn && !m.Method }

// NamesCallers reports whether the paths of the mount name users, roles or entities. Those may be
// found without regard to spaces, so "ann " would get past a rule for "ann".
func (m *Mount) NamesCallers() bool {
	return m.Method || m.BuiltIn && (m.Engine.Type == "identity" || m.Engine.Type == "token")
}
