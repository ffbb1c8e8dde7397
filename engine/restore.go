package engine

import (
	"strings"

	"google.golang.org/protobuf/proto"
)

// Kind declares what a restore and a promotion do with the records that match a pattern. Every
// record of an engine or a domain needs one: a restore skips and reports records without a kind.
type Kind struct {
	// Pattern is the path of the records. One "*" stands for any text, and a final "#" for a
	// decimal number. Only patterns that begin with Private match private records.
	Pattern   string
	Restore   OnRestore
	Promotion OnPromotion
	// Adapt returns what to store in place of the snapshot's record, or nil for nothing. Present is
	// the new cluster's record, or nil. Only domains use it, with RestoreWithCluster.
	Adapt func(saved, present *Record) (*Record, error)
}

// OnRestore says in which restores a kind of record is written. The zero value is invalid.
type OnRestore int

const (
	// RestoreNever is for what could have been revoked or used up since the snapshot, such as
	// tokens, and for what describes one cluster, such as its members.
	RestoreNever OnRestore = iota + 1
	// RestoreWithCluster records are restored into a new cluster only, where an operator confirms
	// them. A live cluster has newer ones.
	RestoreWithCluster
	// RestoreWithMount records are also restored with a mount that was deleted. A mount that
	// exists keeps its present records.
	RestoreWithMount
	// RestoreCredential is RestoreWithMount for passwords that were set at other systems. After
	// the restore of an older snapshot, the newest snapshot can replace them.
	RestoreCredential
	// RestoreSecret records are also restored into a mount that exists, by Engine.Restorer.
	RestoreSecret
	// RestoreWithSecret records are restored with a secret that is missing, see Restorer.Parts.
	RestoreWithSecret
	// RestoreRebuilds is for the mounts and namespaces themselves, which a restore creates.
	RestoreRebuilds
)

// OnPromotion says which records a follower cluster has after its promotion. The zero value is
// invalid.
type OnPromotion int

const (
	// Replicated records are those of the former primary. A forced promotion loses the changes
	// that had not arrived.
	Replicated OnPromotion = iota + 1
	// Local records are never replicated, so the follower keeps its own. Only domains have them.
	Local
)

// Declare returns Engine.Records for the records that match the patterns, such as "roles/*".
// Combine several with slices.Concat; the first match applies. Most secrets engines use
// [RestoreWithMount], and auth methods [RestoreWithCluster]. Use [RestoreNever] for anything
// revocable or single-use, and [Call.Timeline] to detect that such records were lost.
func Declare(restore OnRestore, patterns ...string) Kinds {
	return declare(restore, Replicated, patterns)
}

// DeclareLocal returns the kinds of records that are neither restored nor replicated.
func DeclareLocal(patterns ...string) Kinds { return declare(RestoreNever, Local, patterns) }

func declare(restore OnRestore, promotion OnPromotion, patterns []string) (kinds Kinds) {
	for _, p := range patterns {
		kinds = append(kinds, Kind{Pattern: p, Restore: restore, Promotion: promotion})
	}
	return kinds
}

// Kinds are the declarations of an engine or a domain.
type Kinds []Kind

// Of returns the first kind that matches the path of a record, or nil.
func (kinds Kinds) Of(path string) *Kind {
	for i := range kinds {
		if kinds[i].matches(path) {
			return &kinds[i]
		}
	}
	return nil
}

func (k *Kind) matches(path string) bool {
	if strings.HasPrefix(path, Private) != strings.HasPrefix(k.Pattern, Private) {
		return false
	}
	pattern, numbered := strings.CutSuffix(k.Pattern, "#")
	if numbered {
		rest := strings.TrimRight(path, "0123456789")
		if rest == path {
			return false
		}
		path = rest
	}
	before, after, star := strings.Cut(pattern, "*")
	rest, begins := strings.CutPrefix(path, before)
	return begins && (star && strings.HasSuffix(rest, after) || rest == "")
}

// Restorer restores secrets into a mount that exists. Saved is the record of the secret in the
// snapshot, and Call.Path its path.
type Restorer struct {
	// Parts lists the private records that can belong to a secret, such as its older versions.
	// Nil means none.
	Parts func(path string, saved *Record) ([]string, error)
	// Pending returns the private record with the pending value of a secret's rotation. It can be
	// nil.
	Pending func(path string) string
	// Compare tells what Apply would do to a secret that exists, and changes nothing. An error of
	// kind fault.Invalid says that the secret cannot take the value.
	Compare func(call *Call, saved *Record) (Difference, error)
	// Admit rejects a value that the caller may not write. It can be nil.
	Admit func(call *Call, saved *Record) error
	// Apply makes the saved value the current one, and keeps all others. It can be nil if Compare
	// always reports Replaces.
	Apply func(call *Call, saved *Record) error
	// Request returns the ordinary write with the same effect, by its path in the mount. The
	// restore of a single secret is authorized and audited as that write.
	Request func(call *Call, saved *Record, exists bool) (path string, input proto.Message, err error)
}

// Difference is how a secret differs from the one in a snapshot.
type Difference struct {
	// Same says that the saved value is the current one, and Empty that the snapshot has no current
	// value. Nothing is restored in either case.
	Same, Empty bool
	// Deleted says that the secret has no current value now.
	Deleted bool
	// Replaces says that the secret keeps no history, so Apply must not be called.
	Replaces bool
	// Destroyed says that the saved version was destroyed after the snapshot, or may have been.
	Destroyed bool
	// Rotated says that a rotation has replaced the saved value at another system.
	Rotated bool
	// Rewired says that the saved variables refer to a target that the present ones do not, or
	// lack a shared set or a variable's present target.
	Rewired bool
}
