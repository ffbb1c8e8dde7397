package variables

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func (r *request) mayPropose(c config) error {
	writes := func(other config) bool { return r.may(policy.Update, other.in("data")) }
	switch {
	case !r.maySeeNames(c) || !slices.ContainsFunc(r.configsOf(path.Dir(c.app)), writes):
		return fault.New(fault.Denied, "permission denied: proposing a change requires the developer role in an environment of %s; ask an admin of its team", path.Dir(c.app))
	case !DirectoryLabels(r.tx.View, c.mountPath, c.name()).OfTeam:
		return fault.New(fault.Precondition, "%s belongs to no team, so it has no reviewers; see 'conclave team create'", c)
	case r.caller.Entity == nil || r.from != "":
		return fault.New(fault.Precondition, "a proposer needs an entity in the team's namespace; log in there as a member of the team")
	}
	subjects := []mount.Subject{{View: r.tx.View, Mount: c.mount, Name: c.name(), Action: impact.Change}}
	_, err := r.Guard.Decide(cutoff.Call{View: r.tx.View, Now: r.call.Now, Caller: r.caller, Remote: r.remote(), Verb: engine.Write, Subjects: subjects})
	return err
}

// unknown is a value that equals no input, because check rejects a NUL character.
var unknown = value{literal: quote("\x00")}

// standIn returns the variables of a config with unknown values.
func (r *request) standIn(c config) (set, error) {
	e, s := r.describe(c, true), set{}
	if e.Unknown != "" {
		return nil, fault.New(fault.Precondition, "cannot propose a change of %s: %s", c, e.Unknown)
	}
	for _, v := range e.Variables {
		if v.Set != nil {
			continue
		}
		if s[v.Name] = (value{literal: unknown.literal, file: v.GetFile(), withheld: true}); v.Reference {
			s[v.Name] = value{reference: &conclavev1.Reference{Name: v.Name}, file: v.GetFile(), withheld: true}
		}
	}
	return s, nil
}

// draft plans a proposal against a stand-in, so that no response or error can confirm a guess.
func (r *request) draft(request *conclavev1.ProposeVariablesRequest) (*change, error) {
	in := cmp.Or(request.Change, new(conclavev1.ChangeVariablesRequest))
	c, err := r.named(nil)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(r.mayPropose(c), check(in)); err != nil {
		return nil, err
	}
	if len(in.Include) > 0 {
		return nil, invalid("a proposal cannot include a shared set; ask a developer of the environment to run '%s'", c.scope().Command("env include SET"))
	}
	p := &change{config: c}
	if p.before, err = r.standIn(c); err != nil {
		return nil, err
	}
	if in.Rollback != 0 || in.Restore != "" {
		return p, r.draftRollback(p, in)
	}
	if source := r.sibling(c, in.From); source.mount != nil {
		if err := r.query().MayRead(source.place()); err != nil {
			return nil, fault.New(fault.KindOf(err), "%s: %s; a proposer must be able to read the promoted variables without approval", source, fault.From(err).Msg)
		}
	}
	if p.after, err = r.apply(c, p.before, in); err != nil {
		return nil, err
	}
	if p.VariableChanges = compare(p.before, p.after); len(namesIn(p.VariableChanges)) == 0 {
		return nil, invalid("there is nothing to propose, because nothing would change, or an import skips references and files; use '%s'", c.scope().Command("env set NAME --propose REASON"))
	}
	if in.From != "" && len(r.promoted) == 0 {
		return nil, invalid("none of the variables can be copied; propose the other changes without the promotion")
	}
	return p, checkCollisions(p.after, p.Added)
}

// draftRollback names no differences, because they would tell which values are equal.
func (r *request) draftRollback(p *change, in *conclavev1.ChangeVariablesRequest) error {
	p.VariableChanges = new(conclavev1.VariableChanges)
	n := cmp.Or(in.Rollback, in.RestoreVersion)
	if max(n, 1) >= r.versionOf(p.config) {
		return fault.New(fault.NotFound, "%s has no such earlier version; its newest is %d", p.config, r.versionOf(p.config))
	}
	if n != 0 {
		p.RestoredVersion = &n
	}
	if in.Restore != "" {
		p.Changed, p.ValueVersion = []string{in.Restore}, p.RestoredVersion
	}
	return engine.CheckLine("the variable's name", in.Restore, 256)
}

// digest is nil for a variable that is not set.
func (v value) digest() []byte {
	if !v.isSet() {
		return nil
	}
	sum := sha256.Sum256(fmt.Appendln(nil, v.file, v.reference != nil, v.verbatim()))
	return sum[:]
}

// record returns what a proposal stores.
func (r *request) record(p *change, in *conclavev1.ChangeVariablesRequest) (*peerv1.ProposedChange, error) {
	k, err := r.kindsOf(p.config)
	if err != nil {
		return nil, err
	}
	if p.View, err = r.viewRequest(p, in, k); err != nil {
		return nil, err
	}
	p.View.Entries = slices.DeleteFunc(p.View.Entries, func(e *conclavev1.ChangeEntry) bool { return e.Action == "unchanged" })
	for _, e := range p.View.Entries {
		e.Before = nil
		if e.Action == "add" && len(p.Removed) > 0 { // only a comparison could tell that it is no renamed credential
			e.After = nil
		}
	}
	p.Version, p.Notes = r.versionOf(p.config), r.notes
	out := &peerv1.ProposedChange{Change: proto.CloneOf(in), Input: p.VariableChanges, Replaces: map[string][]byte{}}
	out.Change.Promote = r.promoted
	out.Change.RejectSkips = false // a reviewer must be able to open the proposal, and sees what it skips
	present, err := r.load(p.config, 0)
	for name, v := range present {
		out.Replaces[name] = v.digest()
	}
	if err == nil && in.From != "" {
		err = r.copyPromoted(p, out)
	}
	return out, err
}

func (r *request) copyPromoted(p *change, to *peerv1.ProposedChange) error {
	atSource, err := r.kindsOf(r.sibling(p.config, to.Change.From))
	if err != nil {
		return err
	}
	copied, q := set{}, r.query()
	for _, name := range to.Change.Promote {
		copied[name] = p.after[name]
		if atSource.declaresCredential(name) {
			to.Credentials = append(to.Credentials, name)
		}
	}
	literals, references := copied.split()
	to.Promoted = &conclavev1.GetResponse{Value: putOf(literals, 0).Value, References: references}
	to.Leaked = map[string]*conclavev1.CompromiseMark{}
	originals, err := q.Receives(path.Dir(p.app) + "/" + to.Change.From)
	for _, v := range originals {
		if !copied[v.Name].isSet() {
			continue
		}
		own := v.Sources[0] // its targets are not copied
		if mark, err := q.Leaked(reference.Variable{Value: own.Value, Sources: []reference.Source{own}}); err != nil {
			return err
		} else if mark != nil {
			to.Leaked[v.Name], p.Notes = mark, append(p.Notes, v.Name+" "+isLeaked)
		}
	}
	return err
}

func (s *Store) propose(ctx context.Context, call *engine.Call, in *conclavev1.ProposeVariablesRequest) (*conclavev1.VariableProposal, error) {
	r := s.begin(call)
	p, err := r.draft(in)
	if err != nil {
		return nil, err
	}
	record, err := r.record(p, in.Change)
	if err != nil {
		return nil, err
	}
	team, environment := call.Param("owner"), call.Param("environment")
	reviewers := []string{teams.RoleName(team, environment, teams.Developer), teams.RoleName(team, environment, teams.Admin)}
	proposal, err := s.Approvals.NewProposal(ctx, call, p.app, reviewers, record)
	if err == nil { // a certificate's own policies do not outlast the request
		err = r.checkProposer(proposal, p.config)
	}
	if err == nil && !in.Change.DryRun {
		call.AuditList("variables_proposed", namesIn(p.VariableChanges))
		err = proposal.Submit(ctx, call, in.Reason)
	}
	if err != nil {
		return nil, err
	}
	status, err := proposal.StatusFor(r.caller)
	return &conclavev1.VariableProposal{Request: status, Changes: p.VariableChanges}, err
}
