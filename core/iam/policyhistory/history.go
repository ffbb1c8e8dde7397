// Package policyhistory keeps the versions of ACL policies.
package policyhistory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	// prefix holds a conclavev1.PolicyVersion under NAME#VERSION. Index.Version is the size of its
	// text.
	prefix = "core/policy-history/"
	// maxVersions and maxBytes bound the history of one policy.
	maxVersions = 1000
	maxBytes    = 8 << 20
	// keptDeleted is how long the history of a deleted policy is kept.
	keptDeleted = 2 * 366 * 24 * time.Hour
)

func recordOf(name string, version uint32) string {
	return fmt.Sprintf("%s%s#%010d", prefix, name, version)
}

func nameOf(record string) string { return record[len(prefix):strings.LastIndexByte(record, '#')] }

// records returns the stored versions of a policy, oldest first.
func records(v *state.View, name string) (all []string) {
	for record := range v.Scan(prefix+name+"#", "") {
		all = append(all, record)
	}
	return all
}

// unrecorded returns the present state of a policy as the version after last, or nil if they are
// equal. They differ for the built-in default policy, and after a write by an earlier release.
func unrecorded(tx *state.Tx, name string, last *conclavev1.PolicyVersion) (*conclavev1.PolicyVersion, error) {
	present, err := state.Read(tx, access.PoliciesPrefix+name, new(peerv1.PolicyRecord))
	if err != nil {
		return nil, err
	}
	if present.Text == "" && name == access.Default {
		present.Text = strings.TrimPrefix(access.DefaultText, "\n")
	}
	if present.Text == last.GetPolicy() {
		return nil, nil
	}
	return &conclavev1.PolicyVersion{Version: last.GetVersion() + 1, Policy: present.Text, Deleted: present.Text == ""}, nil
}

// Record adds a version, unless the text is unchanged. An empty text is a deletion. Call it once,
// before the transaction changes the policy.
func Record(ctx context.Context, call *engine.Call, name, text string) error {
	tx, last := state.Whole(call.Tx), new(conclavev1.PolicyVersion)
	stored := records(tx.View, name)
	if len(stored) > 0 {
		if _, err := state.Read(tx, stored[len(stored)-1], last); err != nil {
			return err
		}
	}
	missing, err := unrecorded(tx, name, last)
	if last = cmp.Or(missing, last); err != nil || last.Policy == text {
		return err
	}
	if missing != nil {
		if err := put(tx, name, missing); err != nil {
			return err
		}
	}
	trim(tx, stored, len(text))
	author := twoperson.Of(access.CallerOf(ctx))
	call.Audit("policy_version", fmt.Sprint(last.Version+1))
	if text != "" {
		call.AuditText("policy_text", text)
	}
	return put(tx, name, &conclavev1.PolicyVersion{
		Version: last.Version + 1, Time: timestamppb.New(call.Now), Author: author.Name, EntityId: author.EntityId, Policy: text, Deleted: text == "",
	})
}

func put(tx *state.Tx, name string, version *conclavev1.PolicyVersion) error {
	record := recordOf(name, version.Version)
	tx.Guard(record)
	return state.WriteIndexed(tx, record, version, engine.Index{Version: uint32(len(version.Policy))})
}

// trim deletes the oldest versions, to make room for one of the given size.
func trim(tx *state.Tx, stored []string, size int) {
	for i, record := range slices.Backward(stored) {
		if size += int(tx.View.Index(record).Version); size > maxBytes || len(stored)-i >= maxVersions {
			tx.Delete(record)
		}
	}
}

// of returns the history of a policy, which is empty if the policy never existed.
func of(v *state.View, name string) (*conclavev1.PolicyHistory, error) {
	tx, h := v.Begin(false), &conclavev1.PolicyHistory{Name: name}
	var last *conclavev1.PolicyVersion
	for _, record := range records(v, name) {
		last = new(conclavev1.PolicyVersion)
		if _, err := state.Read(tx, record, last); err != nil {
			return nil, err
		}
		h.Versions = append(h.Versions, last)
	}
	h.Dropped = last != nil && h.Versions[0].Version > 1
	missing, err := unrecorded(tx, name, last)
	if missing != nil {
		h.Versions = append(h.Versions, missing)
	}
	return h, err
}

// All returns the histories of a namespace's policies, including deleted ones, sorted by name.
func All(v *state.View) (all []*conclavev1.PolicyHistory, err error) {
	names := []string{access.Default}
	for record := range v.Scan(access.PoliciesPrefix, "") {
		names = append(names, strings.TrimPrefix(record, access.PoliciesPrefix))
	}
	for record := range v.Scan(prefix, "") {
		names = append(names, nameOf(record))
	}
	for _, name := range access.Sorted(names) {
		h, err := of(v, name)
		if err != nil {
			return nil, err
		}
		all = append(all, h)
	}
	return all, nil
}

// outdated finds the versions of policies that were deleted long ago.
func outdated(v *state.View, now time.Time) (found []string) {
	deleted := map[string][]string{}
	for record := range v.Scan(prefix, "") {
		if name := nameOf(record); v.RevisionOf(access.PoliciesPrefix+name) == 0 {
			deleted[name] = append(deleted[name], record)
		}
	}
	for _, stored := range deleted {
		last, err := state.Read(v.Begin(false), stored[len(stored)-1], new(conclavev1.PolicyVersion))
		if err == nil && state.VerifiedTime(v, now).Sub(last.Time.AsTime()) > keptDeleted {
			found = append(found, stored...)
		}
	}
	return found
}
