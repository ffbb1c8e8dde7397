package snapshot

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// mayWithdraw selects the requests that the server classifies by their routes. Records before 0.4.0
// lack the field access, and so do neutral requests to secrets engines.
func mayWithdraw(r *audit.Record) bool {
	if r.Decision != "allowed" || r.Field("dry_run") == "true" || slices.Contains(recovering, r.Path) {
		return false
	}
	if r.Field("implied_by") != "" { // the record of that request has the parameters
		return false
	}
	if access := r.Field("access"); access != "" {
		return access == "withdraws" || access == "either"
	}
	if first, _, _ := strings.Cut(r.Path, "/"); first == "auth" || first == "identity" || first == "sys" {
		return true
	}
	return slices.Contains([]string{"pki", "ssh", "database", "aws", "ldap"}, r.MountType) && (r.Verb == "delete" || administers.MatchString(r.Path))
}

var administers = lazyregexp.New(`/(roles?/|revoke|config/|issuers/|acme/mgmt/)`)

// tookEffect reports whether a request may have changed something. A lease stays revoked if its
// target fails.
func tookEffect(response *audit.Record) bool {
	if response.Field("approval") == "requested" {
		return false
	}
	return response.Error == "" || response.Error == "unknown" ||
		strings.HasPrefix(response.Path, "sys/leases/revoke") && response.Decision == "allowed" && response.Error != "not_found" && response.Error != "invalid"
}

// naming are the parameters that name an entity. With describing, they say what a request is about.
var (
	naming     = []string{"id", "name", "canonical_id", "entity_id", "to_entity_id", "target_entity_id"}
	describing = []string{"accessor", "secret_id_accessor", "lease_id", "prefix", "with", "name", "from", "to", "group_name", "members_removed", "policies_removed"}
)

// changesOf returns what a lost request may have withdrawn. One of its records can be empty.
func changesOf(request, response *audit.Record) []*conclavev1.SnapshotChange {
	if stated := statedIn(response, response.Namespace, response.Path); len(stated) > 0 {
		return stated
	}
	if !mayWithdraw(request) {
		return nil
	}
	c := &conclavev1.SnapshotChange{Namespace: request.Namespace, Verb: request.Verb, Path: request.Path, Fields: map[string]string{}}
	switch request.Path {
	case "auth/token/revoke-self":
		c.Namespace = strings.Trim(cmp.Or(request.CallerNamespace, request.Namespace), "/")
		c.Path, c.Fields["accessor"] = "auth/token/revoke-accessor", request.Identity.ID
	case "sys/enrollment/revoke-self":
		c.Verb, c.Path = "delete", "sys/certificates/"+request.Identity.ID
	}
	for _, f := range slices.Concat(request.Fields, response.Fields) {
		if f.Value != "" && slices.Contains(describing, f.Name) {
			c.Fields[f.Name] = f.Value
		}
		if f.Value != "" && slices.Contains(naming, f.Name) && strings.HasPrefix(c.Path, "identity/") && !slices.Contains(c.Named, f.Value) {
			c.Named = append(c.Named, f.Value)
		}
	}
	if response.Field("truncated") != "" && len(c.Named) > 0 { // the log lacks some entities of a batch
		return []*conclavev1.SnapshotChange{c, {Namespace: c.Namespace, Verb: c.Verb, Path: c.Path}}
	}
	return []*conclavev1.SnapshotChange{c}
}

// statedIn returns the withdrawals that a record spells out. See engine.Call.Restrict and RepeatAs.
func statedIn(r *audit.Record, namespace, path string) (all []*conclavev1.SnapshotChange) {
	for _, f := range r.Fields {
		switch f.Name {
		case "restriction":
			all = append(all, &conclavev1.SnapshotChange{Namespace: namespace, Verb: cmp.Or(r.Verb, "write"), Path: path, Restriction: f.Value})
		case withdrawal.Field:
			for line := range strings.SplitSeq(f.Value, "\n") {
				if c := withdrawal.Change(line, namespace, r.Mount); c != nil {
					all = append(all, c)
				}
			}
		}
	}
	return all
}

// changesOfEvent returns what a job has withdrawn.
func changesOfEvent(r *audit.Record) []*conclavev1.SnapshotChange {
	switch r.Path {
	case withdrawal.OrderWithdrew, withdrawal.Restricted:
		return statedIn(r, r.Field("namespace"), r.Field("path"))
	case withdrawal.Compromised, withdrawal.Rotated:
		if r.Field(withdrawal.Repeatable) == "" {
			return secretEvent(r, r.Path, r.Field("path"))
		}
	case "sys/findings/state":
		if path := cmp.Or(r.Field("marked"), r.Field("rotated")); path != "" {
			return secretEvent(r, withdrawal.Compromised, path)
		}
	case withdrawal.OrderActivated, withdrawal.GrantRemoved:
		if stated := statedIn(r, r.Field("namespace"), ""); len(stated) > 0 {
			return stated
		}
		c := &conclavev1.SnapshotChange{Verb: withdrawal.Event, Path: r.Path, Fields: map[string]string{}}
		for _, f := range r.Fields {
			c.Fields[f.Name] = f.Value
		}
		return []*conclavev1.SnapshotChange{c}
	}
	return nil
}

func secretEvent(r *audit.Record, event, path string) []*conclavev1.SnapshotChange {
	return []*conclavev1.SnapshotChange{{Verb: withdrawal.Event, Path: event, Fields: map[string]string{"path": path, "namespace_id": r.Field("namespace_id")}}}
}

// notRestored matches the revocations of credentials that no restore copies. There can be millions.
var notRestored = lazyregexp.New(`^(auth/token/revoke|sys/(leases|sharing|certificates|enrollment)/|auth/.*/secret-id(-accessor)?/destroy$)`)

// recovering are requests that withdraw nothing themselves.
var recovering = []string{"sys/init", "sys/unseal"}
