// Package required tells which secrets require approval themselves. Code that sends values out of
// the cluster without a request must ask here first.
package required

import (
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

const (
	// Prefix holds a peerv1.ApprovalRequirementRecord under the ID of a mount and the name of a
	// secret or directory. The record outlives both, because a snapshot can restore them.
	Prefix = "core/approvals/required/"
	// Fence changes with each requirement. It is absent in a namespace that never had one.
	Fence = "core/approvals/fence"
)

// Record returns where the requirement for a name is stored. An empty name means the mount.
func Record(mountPrefix, name string) string { return strings.TrimSuffix(Prefix+mountPrefix+name, "/") }

// Candidates returns the records that would cover a secret: those of its mount, of each directory
// above it, and its own.
func Candidates(mountPrefix, name string) (records []string) {
	own := Record(mountPrefix, name)
	for i := len(Prefix); i < len(own); i++ {
		if own[i] == '/' {
			records = append(records, own[:i])
		}
	}
	return append(records, own)
}

// Covering returns the Candidates that exist.
func Covering(v *state.View, mountPrefix, name string) []string {
	if v.RevisionOf(Fence) == 0 {
		return nil
	}
	return slices.DeleteFunc(Candidates(mountPrefix, name), func(record string) bool { return v.RevisionOf(record) == 0 })
}

// InMount returns the records of a mount's own requirement and of all requirements inside it.
func InMount(v *state.View, mountPrefix string) []string {
	records := Covering(v, mountPrefix, "")
	for record := range v.Scan(Prefix+mountPrefix, "") {
		records = append(records, record)
	}
	return records
}

// Applies reports whether the credential with a name in the inventory requires approval.
func Applies(v *state.View, mountPrefix, name string) bool {
	return len(Covering(v, mountPrefix, name)) > 0
}

// AllowsRotator reports whether a rotator webhook may receive the values of a secret.
func AllowsRotator(tx *state.Tx, mountPrefix, name, webhook, binding string) (bool, error) {
	for _, record := range Covering(tx.View, mountPrefix, name) {
		r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
		if err != nil || r.Rotators[webhook] != binding {
			return false, err
		}
	}
	return true, nil
}
