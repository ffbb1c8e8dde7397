package findings

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) routes() []engine.Route {
	privileged := []engine.Route{
		engine.Handle(engine.Write, "findings/sources/+", "register a source of findings or change its owner", s.writeSource),
		engine.Handle(engine.Read, "findings/sources/+", "read a source of findings", readSource),
		engine.Handle(engine.Delete, "findings/sources/+", "delete a source and its findings", deleteSource).Freeing(),
		engine.Handle(engine.List, "findings/sources", "list the sources of findings", listSources),
		engine.Handle(engine.Write, "findings/approve/{id}", "approve the acceptance of a finding", s.approve).Approving(s.checkApprover),
	}
	for i := range privileged {
		privileged[i].Sudo = true
	}
	return append(privileged,
		engine.Handle(engine.Write, "findings/report/+", "report the findings of a scan", report).Affecting(impact.Probe).
			Disclosing("Compares the digests of reported findings with stored values and tokens. "+
				"The reporter gets no result. A match is shown only to callers who may read that secret or have `sudo` on `sys/findings`, and to their webhooks."),
		engine.Handle(engine.Read, "findings", "list findings", s.list),
		engine.Handle(engine.Read, entryPrefix+"{id}", "read a finding", s.show),
		engine.Handle(engine.Write, "findings/accept/{id}", "request the acceptance of a finding", s.accept).Accepts(schema.Requiring("reason", "expires")),
		engine.Handle(engine.Delete, "findings/accept/{id}", "remove the acceptance of a finding", s.unaccept),
		engine.Handle(engine.Write, "findings/close/{id}", "state that the value of a finding is dead", s.closeLeak),
		engine.Handle(engine.Delete, "findings/close/{id}", "withdraw the statement that a value is dead", s.reopenLeak),
	)
}

func (s *Store) list(ctx context.Context, call *engine.Call, in *conclavev1.FindingsRequest) (*conclavev1.Findings, error) {
	if in.State != "" && in.State != "all" && !slices.Contains(states, in.State) {
		return nil, fault.New(fault.Invalid, "the state must be all, or one of %s", strings.Join(states, ", "))
	}
	if err := checkClass(in.Class); in.Class != "" && err != nil {
		return nil, err
	}
	if in.Leak != "" && !slices.Contains(leaks, in.Leak) {
		return nil, fault.New(fault.Invalid, "the leak status must be one of %s", strings.Join(leaks, ", "))
	}
	w, err := s.viewerOf(ctx, call)
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.Findings)
	all, err := allSources(w.view)
	if err != nil {
		return nil, err
	}
	selected := map[string]*peerv1.FindingSourceRecord{}
	for _, source := range all {
		if in.Source == "" || in.Source == source.Source.Name && w.seesPlaces(source) {
			selected[source.Id] = source
			out.NotCovered = append(out.NotCovered, w.gaps(source)...)
		}
	}
	if in.Source != "" && len(selected) == 0 {
		return nil, fault.New(fault.NotFound, "this source is not registered, or you are not its owner")
	}
	if !w.sudo {
		out.NotCovered = append(out.NotCovered, "Without sudo on sys/findings, a finding is open unless it matches a secret that you may read.")
	} else if n := w.view.Count(reportsPrefix); n > 0 {
		out.NotCovered = append(out.NotCovered, fmt.Sprintf("Reports that are not filed yet: %d.", n))
	}
	for id, source := range ids(w.view, in.After) {
		if selected[source] == nil {
			continue
		}
		f, err := load(w.view.Begin(false), id)
		if err != nil {
			return nil, err
		}
		shown := w.describe(f, selected[source])
		if shown == nil || !selects(in, shown) {
			continue
		}
		if n := len(out.Findings); n > 0 && n == int(in.Limit) {
			out.NextAfter = new(out.Findings[n-1].Id)
			break
		}
		out.Findings = append(out.Findings, shown)
	}
	return out, nil
}

func selects(in *conclavev1.FindingsRequest, f *conclavev1.Finding) bool {
	byDefault := in.Leak != "" || f.Removed == nil || f.Leak != leakClosed
	return (in.Class == "" || in.Class == f.Class) && (in.Leak == "" || in.Leak == f.Leak) && (in.State == "all" || in.State == f.State || in.State == "" && byDefault)
}

// gaps says why a source may have more findings than are listed.
func (w *viewer) gaps(source *peerv1.FindingSourceRecord) []string {
	switch name, last := source.Source.Name, source.Source.LastReport; {
	case !w.seesPlaces(source):
	case last == nil:
		return []string{fmt.Sprintf("The source %s has not reported yet.", name)}
	case last.Dropped > 0 && w.sudo: // the room in a source depends on its live findings
		return []string{fmt.Sprintf("The source %s is full, so %d findings of its last report were not stored.", name, last.Dropped)}
	}
	return nil
}

// named returns the finding of a request, and what the caller sees of it.
func (w *viewer) named(call *engine.Call) (*finding, *peerv1.FindingSourceRecord, error) {
	f, source, err := loadWithSource(state.Whole(call.Tx), call.Path)
	if f == nil || w.describe(f, source) == nil {
		return nil, nil, cmp.Or(err, error(errNoFinding))
	}
	return f, source, nil
}

func (s *Store) show(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Finding, error) {
	w, err := s.viewerOf(ctx, call)
	if err != nil {
		return nil, err
	}
	f, source, err := w.named(call)
	if err != nil {
		return nil, err
	}
	return w.describe(f, source), nil
}

// edit changes the finding of a request for its owner, or a caller with sudo.
func (s *Store) edit(ctx context.Context, call *engine.Call, do func(w *viewer, f *finding) error) (*conclavev1.FindingAcceptance, error) {
	w, err := s.viewerOf(ctx, call)
	if err != nil {
		return nil, err
	}
	f, source, err := w.named(call)
	if err != nil {
		return nil, err
	}
	if !w.seesPlaces(source) {
		return nil, fault.New(fault.Denied, `permission denied: this requires being the owner of the source, or the sudo capability on "sys/findings"`)
	}
	if err := do(w, f); err != nil {
		return nil, err
	}
	c := &change{Store: s, tx: state.Whole(call.Tx), now: call.Now}
	return cmp.Or(f.Acceptance, new(conclavev1.FindingAcceptance)), c.save(f)
}

const accepting = "accepting a finding"

// requester ignores a stored actor that a node of release 0.3.0 has left from an earlier request.
func (f *finding) requester() *conclavev1.Actor {
	kind, id, _ := strings.Cut(f.Requester, " ")
	named := twoperson.Named(id, "")
	if kind == "entity" {
		named = twoperson.Named(f.Acceptance.RequestedBy, id)
	}
	if slices.Index(f.RequesterActor.GetIdentities(), named.Identities[0]) == 0 {
		return f.RequesterActor
	}
	return named
}

func (s *Store) accept(ctx context.Context, call *engine.Call, in *conclavev1.FindingAcceptance) (*conclavev1.FindingAcceptance, error) {
	if err := inventory.CheckReason(in.Reason); err != nil {
		return nil, err
	}
	if in.Expires.CheckValid() != nil || !in.Expires.AsTime().After(call.Now) {
		return nil, fault.New(fault.Invalid, "an acceptance requires an expiration time in the future")
	}
	return s.edit(ctx, call, func(w *viewer, f *finding) error {
		f.Acceptance, f.AcceptedLive = &conclavev1.FindingAcceptance{Reason: in.Reason, Expires: in.Expires, RequestedBy: w.caller.Name}, false
		f.Requester, f.RequesterActor = identityOf(w.caller), twoperson.Of(w.caller)
		return twoperson.CheckIdentified(w.caller, accepting)
	})
}

var errNoAcceptance = fault.New(fault.NotFound, "nobody has requested to accept this finding")

// approve takes the reason and the expiration that the approver saw, if given: the requester can
// change both until then.
func (s *Store) approve(ctx context.Context, call *engine.Call, seen *conclavev1.FindingAcceptance) (*conclavev1.FindingAcceptance, error) {
	return s.edit(ctx, call, func(w *viewer, f *finding) error {
		if err := w.checkApproval(f, seen); err != nil {
			return err
		}
		f.Approver = identityOf(w.caller)
		f.Acceptance.ApprovedBy, f.AcceptedLive = w.caller.Name, slices.ContainsFunc(f.Matches, isLive)
		return nil
	})
}

func (w *viewer) checkApproval(f *finding, seen *conclavev1.FindingAcceptance) error {
	err := twoperson.CheckIdentified(w.caller, accepting)
	switch a := f.Acceptance; {
	case !w.sudo:
		return errSudo
	case err != nil:
		return err
	case a == nil:
		return errNoAcceptance
	case !a.Expires.AsTime().After(w.now):
		return fault.New(fault.Precondition, "the acceptance has expired; request a new one")
	case seen.Reason != "" && seen.Reason != a.Reason, seen.Expires != nil && !proto.Equal(seen.Expires, a.Expires):
		return fault.New(fault.Precondition, "the reason or expiration has changed; review it again with 'conclave findings show %s'", advice.Quote(f.id))
	}
	return twoperson.CheckIndependent(f.requester(), w.caller)
}

func (s *Store) checkApprover(ctx context.Context, call *engine.Call) error {
	w, err := s.viewerOf(ctx, call)
	if err != nil {
		return err
	}
	f, _, err := w.named(call)
	if err != nil {
		return err
	}
	return w.checkApproval(f, new(conclavev1.FindingAcceptance))
}

func (s *Store) unaccept(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	_, err := s.edit(ctx, call, func(_ *viewer, f *finding) error {
		if f.Acceptance == nil {
			return errNoAcceptance
		}
		f.Acceptance, f.Requester, f.RequesterActor, f.AcceptedLive = nil, "", nil, false
		return nil
	})
	return in, err
}
