// Package required tells which secrets require approval themselves. Package guard decides
// which requests that concerns.
package required

import (
	"path"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/reference"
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

// Covering returns the records that cover a secret: those of its path, and that of the variables
// which a schedule has moved it out of.
func Covering(v *state.View, mountPrefix, name string) []string {
	if v.RevisionOf(Fence) == 0 {
		return nil
	}
	records := OfPath(v, mountPrefix, name)
	if config := MovedFrom(v, mountPrefix, name); config != "" && v.RevisionOf(Record(mountPrefix, config)) != 0 {
		records = append(records, Record(mountPrefix, config))
	}
	return records
}

// MovedFrom returns the name of the variables that have a schedule for a secret beside them, or "".
// A stopped schedule counts, because its value stays in the secret.
func MovedFrom(v *state.View, mountPrefix, name string) string {
	at := state.SchedulesPrefix + mountPrefix + name
	if v.RevisionOf(at) == 0 {
		return ""
	}
	if r, err := state.Read(v.Begin(false), at, new(peerv1.ScheduleRecord)); err == nil && r.Settings.GetApp() != path.Dir(name) {
		return ""
	}
	return ConfigBeside(name)
}

// ConfigBeside returns the name of the variables in the directory of a secret.
func ConfigBeside(name string) string { return path.Join(path.Dir(name), reference.Config) }

// OfPath returns the Candidates that exist.
func OfPath(v *state.View, mountPrefix, name string) []string {
	if v.RevisionOf(Fence) == 0 {
		return nil
	}
	return slices.DeleteFunc(Candidates(mountPrefix, name), func(record string) bool { return v.RevisionOf(record) == 0 })
}

// Below returns the records of the requirements inside a directory or mount.
func Below(v *state.View, mountPrefix, directory string) (records []string) {
	for record := range v.Scan(Record(mountPrefix, directory)+"/", "") {
		records = append(records, record)
	}
	return records
}

// InMount returns the records of a mount's own requirement and of all requirements inside it.
func InMount(v *state.View, mountPrefix string) []string {
	return append(Covering(v, mountPrefix, ""), Below(v, mountPrefix, "")...)
}

// Protects reports whether a requirement also covers changes, or cannot be read.
func Protects(v *state.View, record string) bool {
	r, err := state.Read(v.Begin(false), record, new(peerv1.ApprovalRequirementRecord))
	return err != nil || r.Protect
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
