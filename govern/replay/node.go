package replay

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Why a request cannot be evaluated.
const (
	unknownVersion    = "an older version logged it without the caller's policies"
	unknownShare      = "it was authorized by a share, which depends on the policies of the user who shared the secret"
	unknownEntity     = "a policy has templates, and the caller's entity no longer exists"
	unknownNamespace  = "its namespace was deleted or is sealed"
	unknownParameters = "a rule restricts parameters or the environment of a new secret, which the log does not have in full"
)

var errChanged = errors.New("the policy changed during the replay")

func (s *Store) answer(ctx context.Context, message proto.Message) proto.Message {
	if q, ok := message.(*peerv1.ReplayQuery); ok {
		return s.read(ctx, q)
	}
	return nil
}

// read evaluates a part of this node's log.
func (s *Store) read(ctx context.Context, q *peerv1.ReplayQuery) *peerv1.ReplayResult {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	if _, _, err := s.Host.Node().View(ctx); err != nil {
		return &peerv1.ReplayResult{Failure: "it cannot reach the leader"}
	}
	s.reading.Lock() // a round that has waited for another still reads one block
	defer s.reading.Unlock()
	e := &evaluator{Store: s, query: q, tally: newTally(), holders: map[string]*holder{}, quoted: []byte(`"` + q.Name + `"`)}
	var pass audit.Pass
	err := domain.Read(s.Host, e.prepare)
	if err == nil {
		pass, err = s.Log.Requests(ctx, audit.Range{Since: q.Since.AsTime(), Until: q.Until.AsTime(), Before: audit.Position(q.Before), Wanted: e.wants}, func(r *audit.Record) error {
			return domain.Read(s.Host, func(root *state.View) error { return e.take(root, r) })
		})
	}
	switch {
	case err == errChanged:
		return &peerv1.ReplayResult{Failure: err.Error()}
	case fault.Is(err, fault.Sealed):
		return &peerv1.ReplayResult{Failure: string(member.Sealed)}
	case err != nil:
		s.Host.Logger().Error("the audit log cannot be replayed", "cause", fault.Detail(err))
		return &peerv1.ReplayResult{Failure: "it cannot replay its audit log; see its server log"}
	}
	out := &peerv1.ReplayResult{Tally: e.tally.message(), Rest: uint64(pass.Rest)}
	if !pass.Begins.IsZero() {
		out.Begins = timestamppb.New(pass.Begins)
	}
	return out
}

// evaluator is one round on one node.
type evaluator struct {
	*Store
	query  *peerv1.ReplayQuery
	quoted []byte // the name of the policy
	// namespace is the path of the policy's namespace.
	namespace string
	// stored and proposed are nil where the policy does not exist.
	stored, proposed *policy.Policy
	// examined has the policy of the query and the others, by name.
	examined map[string]examined
	holders  map[string]*holder
	tally    *tally
}

// examined is a stored policy, and what the requests of its holders have shown.
type examined struct {
	*tally
	stored *policy.Policy
}

func (e *evaluator) prepare(root *state.View) (err error) {
	home, open := root.In(e.query.NamespaceId)
	if !open || home.PositionOf(access.PoliciesPrefix+e.query.Name) != e.query.Position {
		return errChanged
	}
	stored, err := e.Policies.Parsed(home, []string{e.query.Name})
	if err != nil {
		return err
	}
	if len(stored) > 0 {
		e.stored = stored[0]
	}
	if e.proposed, err = proposalOf(e.query); err != nil {
		return err
	}
	if e.proposed != nil && e.stored != nil && e.stored.Imported {
		e.proposed.MarkImported()
	}
	if e.proposed != nil && e.stored != nil && e.stored.AsInVault {
		e.proposed.MarkAsInVault()
	}
	if e.proposed != nil && e.stored != nil && e.stored.Role {
		e.proposed.MarkRole()
	}
	e.examined = map[string]examined{e.query.Name: {e.tally, e.stored}}
	for name, position := range e.query.Others {
		if position != home.PositionOf(access.PoliciesPrefix+name) {
			continue
		}
		if stored, _ := e.Policies.Parsed(home, []string{name}); len(stored) > 0 { // a request for it alone has the error
			e.examined[name] = examined{e.tally.addOther(name, position), stored[0]}
		}
	}
	e.namespace, err = home.Path()
	return err
}

func (e *evaluator) wants(line []byte) bool {
	mayBeOfHolder := len(e.examined) > 1 || bytes.Contains(line, e.quoted)
	return mayBeOfHolder || bytes.Contains(line, []byte(sharing.GiverField)) || !bytes.Contains(line, []byte(`"mount":`))
}

// wayTo returns the way from the policy's namespace to one in it, as rules spell it.
func (e *evaluator) wayTo(namespace string) (from string, inside bool) {
	switch {
	case namespace == e.namespace:
		return "", true
	case e.namespace == "":
		return namespace + "/", true
	}
	return strings.CutPrefix(namespace+"/", e.namespace+"/")
}

func (e *evaluator) take(root *state.View, r *audit.Record) error {
	from, inside := e.wayTo(r.Namespace)
	names := access.Sorted(slices.Concat(r.Policies, r.IdentityPolicies))
	callerNamespace := r.Namespace
	if r.CallerNamespace != "" {
		callerNamespace = strings.TrimPrefix(r.CallerNamespace, "/")
	}
	switch {
	case !inside || r.Identity.Kind == "" || r.Identity.Kind == "node" || r.Decision != "allowed" && r.Decision != "denied":
	case r.Mount == "" && len(names) == 0:
		e.tally.unknown[unknownVersion]++
	case r.Field(sharing.GiverField) != "":
		e.tally.unknown[unknownShare]++
	case callerNamespace == e.namespace && slices.ContainsFunc(names, e.examines) && !slices.Contains(r.Policies, access.Root):
		unknown, err := e.evaluate(root, r, names, from)
		if unknown != "" {
			e.count(names, func(t *tally) { t.unknown[unknown]++ })
		}
		return err
	}
	return nil
}

func (e *evaluator) examines(name string) bool { return e.examined[name].tally != nil }

// count changes the tallies of a caller's policies.
func (e *evaluator) count(names []string, change func(*tally)) {
	for _, name := range names {
		if e.examines(name) {
			change(e.examined[name].tally)
		}
	}
}

// evaluate counts a request by a holder of an examined policy, or returns why it cannot.
func (e *evaluator) evaluate(root *state.View, r *audit.Record, names []string, from string) (unknown string, err error) {
	at, err := state.Within(root, r.Namespace)
	if err != nil || at.Closed != nil && !at.Shut() {
		return unknownNamespace, err
	}
	c := &recorded{r, e.Mounts, e.Mounts.Request(at.View(), from, r.Path, access.CapabilityOf(engine.Verb(r.Verb)), e.Host.Node().Now())}
	if route := c.request.Target.Route; route != nil && (route.Anonymous || route.Open && !route.UnlessGranted) {
		return "", nil
	}
	h, err := e.holderOf(root, r, names)
	if err != nil || h == nil {
		return unknownEntity, err
	}
	today, err := c.decide(h.today)
	if err != nil {
		return "", err
	}
	if e.query.Proposed == nil {
		e.markUsed(r, today)
		e.count(names, func(t *tally) { t.replayed++ })
		return "", nil
	}
	then, err := c.decide(h.proposed)
	switch {
	case err != nil:
		return "", err
	case today.question.Path == then.question.Path && policy.SameRules(today.related, then.related):
	case then.needsParameters, today.needsParameters && then.allowed && r.Decision != "allowed":
		return unknownParameters, nil
	case !then.allowed && (today.allowed && !today.needsParameters || today.needsParameters && (r.Decision == "allowed" || today.question.Approvable)):
		e.tally.denied.count(r, names, c.example(then))
	case then.allowed && !today.allowed && !today.needsParameters:
		e.tally.allowed.count(r, names, c.example(then))
	}
	e.tally.replayed++
	return "", nil
}

// markUsed recognizes a rule by its place in the text, because an ACL has copies of the rules that
// a limited role would hide.
func (e *evaluator) markUsed(r *audit.Record, d decision) {
	for _, rule := range d.rules {
		x := e.examined[rule.Policy]
		if x.stored == nil || r.Decision != "allowed" {
			continue
		}
		for i, written := range x.stored.Rules {
			if written.Line == rule.Line && written.Path == rule.Path {
				x.used[uint32(i)] |= uint32(written.Capabilities & rule.Capabilities & d.question.Capability)
			}
		}
	}
}
