package collect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

var rotationItem = definition{"rotation", "Rotation", (*item).rotation, []criterion{
	{
		text:  "Every stored secret and key is rotated on time: it has a policy or schedule, and is not compromised, expired, overdue, too old or failing to rotate.",
		check: (*item).checkAges,
	},
}}

func (it *item) checkAges() int {
	t := it.table("ages", "Age against policy", "namespace", "path", "kind", "policy", "last_changed", "age_in_days", "due", "generation", "notes")
	for _, namespace := range it.namespaces() {
		checkEach(t, it.rotationReport(namespace).rotatable, func(s *conclavev1.RotationState) { it.checkRotation(namespace, s) }, func(s *conclavev1.RotationState) []string {
			return []string{namespace, s.Path, s.Kind, s.Policy, stamp(cmp.Or(s.Oldest, s.Rotated)), it.ageInDays(timeOf(cmp.Or(s.Oldest, s.Rotated))), stamp(s.Due), fmt.Sprint(s.Generation), list(s.Notes)}
		})
	}
	if t.Len()+len(it.Gaps) == 0 {
		it.gap("", "The cluster stores nothing to rotate.")
	}
	return t.Len()
}

func (it *item) rotation() {
	it.listRotations()
	it.listProofs()
	it.notCovered("Leases and issued certificates, which expire instead. Issuers are in the cryptographic inventory.",
		"The list of rotations has those by a rotator whose grace period is over, except in drills. Manual changes and an engine's own schedule show only in the age and generation.")
}

func (it *item) listProofs() {
	t := it.table("proofs", "Last proof of each team schedule", "namespace", "path", "rotator", "proof", "time", "worker", "worker_address", "issuer")
	for _, namespace := range it.namespaces() {
		for _, s := range it.rotationReport(namespace).scheduled {
			p, result := s.Proof, "none"
			if p != nil {
				result = fmt.Sprintf("version %d is rejected", p.Version)
			}
			if len(p.GetRejectedAt()) > 0 {
				result += " for " + strings.Join(p.RejectedAt, ", ")
			}
			if len(p.GetNotCovered()) > 0 {
				result += ". " + strings.Join(p.NotCovered, " ")
			}
			if x := s.Statement; x != nil {
				result = fmt.Sprintf("%s stated on %s, without a proof, that versions up to %d are revoked; last proof: %s", x.By, date(timeOf(x.Time)), x.Version, result)
			}
			t.Add(namespace, s.Path, cmp.Or(s.GetRotator(), "stopped"), result, stamp(p.GetTime()), p.GetWorker(), p.GetAddress(), p.GetIssuer())
		}
	}
	it.notCovered("Whether an issuer rejects a replaced value, unless a proof is listed. A proof is as trustworthy as its worker.")
}

// maxAge is the framework's limit for a class of secrets or a kind of credentials.
func (it *item) maxAge(class, kind string) uint64 {
	if kind == engine.KindTransitKey || class == "encryption-key" {
		return it.want.MaxKeyAgeSeconds
	}
	return it.want.MaxSecretAgeSeconds
}

func (it *item) checkRotation(namespace string, s *conclavev1.RotationState) {
	has := func(note string) bool { return slices.Contains(s.Notes, note) }
	report := func(problem, command string, e *exception) {
		it.risk(namespace, s.Path, problem, command+advice.Quote(s.Path), e)
	}
	const explain, cover = "rotation why ", "rotation policy NAME max_age=90d path="
	rotate := "rotation now "
	if s.Kind == engine.KindSecret && (s.Planned == nil && s.Rotator == nil || s.Oldest != nil) { // no rotator replaces it
		rotate = "kv edit "
	}
	e, limit := rotationException(s), it.maxAge(s.Class, s.Kind)
	switch {
	case has("compromised"):
		report("Its value was declared compromised.", rotate, nil)
	case has("expired"):
		report("It expired on "+date(timeOf(s.Expires))+".", rotate, nil)
	case has("failed"): // the message is another system's, and could quote anything
		report("Its last rotation failed.", explain, e)
	case has("unproven"):
		report("Nothing proves that its issuer rejects the previous value.", explain, e)
	case has("no-policy"):
		report("No rotation policy applies to it.", cover, e)
	case has("overdue"), s.Due != nil && it.olderThan(timeOf(s.Due), lateness):
		report("Its rotation was due on "+date(timeOf(s.Due))+".", rotate, e)
	case has("age-unknown"):
		it.gap(namespace, "The age of %s is unknown.", s.Path)
	case s.Warning == rotation.OnlySettings, s.Warning == rotation.Preview:
	case s.Due == nil:
		report("The policy "+s.Policy+" never makes it due.", cover, e)
	case it.olderThan(timeOf(cmp.Or(s.Oldest, s.Rotated)), limit):
		report("It is older than "+duration(limit)+".", rotate, e)
	}
}

// lateness is how many seconds a rotation may take where the report has no note: under an
// exception, or on an engine's own schedule.
const lateness = 60 * 60

func (it *item) listRotations() {
	t := it.table("history", "Rotations during the period", "time", "namespace", "path", "node")
	entries, cutOff := it.search("sys/rotation/finished", &conclavev1.AuditSearchRequest{Kind: "event", AllNamespaces: true})
	drills := it.finishedDrills()
	for _, e := range entries {
		if !drills[e.Details["namespace_id"]] && !drillNamespace.MatchString(e.Namespace) {
			t.Add(stamp(e.Time), e.Namespace, e.Details["path"], e.Node)
		}
	}
	if !cutOff.IsZero() {
		it.notCovered("The list of rotations begins at " + span.Date(cutOff) + "; the audit log has the earlier ones.")
	}
}

// finishedDrills returns the IDs of their deleted namespaces, which audit events no longer name.
func (it *item) finishedDrills() map[string]bool {
	ids := map[string]bool{}
	for _, e := range it.journal("", journal.DeletedNamespace, it.Since) {
		s := new(conclavev1.DestructionReceipt_Statement)
		if drillNamespace.MatchString(e.Object) && !it.failed("", "a receipt", proto.Unmarshal(e.Receipt.GetStatement(), s)) {
			ids[s.NamespaceId] = true
		}
	}
	return ids
}
