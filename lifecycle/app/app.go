// Package app onboards a service in one transaction: a labeled directory, a read-only policy for
// it, and the role or certificates that get the policy.
//
// The routes write policies and roles on behalf of callers who may not write them directly. A team
// is therefore never asked for policy text or role fields. Both are derived from the request's
// path, and delegation.go verifies that the caller holds all that the result grants
// (docs/internals/design/access.md#apps).
package app

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
	"github.com/conclave-secrets/conclave/lifecycle/rollout"
)

// Prefix begins the records of apps, OWNER/NAME/ENVIRONMENT.
const Prefix = variables.AppsPrefix

// Index is the index of an app: its KV mount, and the workloads that can log in.
type Index struct {
	Mount     string
	Workloads []string
	Shared    bool
}

// IndexOf decodes the index of an app.
func IndexOf(x *engine.Index) Index {
	return Index{x.Owner, strings.FieldsFunc(x.Description, func(r rune) bool { return r == '\n' }), x.Sensitivity == variables.SharedMark}
}

func (x Index) encode(turns *bool) engine.Index {
	index := engine.Index{Owner: x.Mount, Description: strings.Join(x.Workloads, "\n"), Version: turnsVersion(turns)}
	if x.Shared {
		index.Sensitivity = variables.SharedMark
	}
	return index
}

// Store manages apps. Make it with New.
type Store struct {
	// StopSchedules is rotation.StopSchedules, whose package imports this one.
	StopSchedules func(tx *state.Tx, app string) ([]string, error)
	// FollowGrants keeps other policies in step with an app's grants. It can be nil.
	FollowGrants func(ctx context.Context, call *engine.Call, tx *state.Tx, app string) error
	// Rollouts says how far changes have reached an app's programs.
	Rollouts *rollout.Store
	// Leases revokes those of a service token.
	Leases *lease.Store
	// Host and Feed are for the job that gives turns to the apps of earlier releases.
	Host domain.Host
	Feed *state.Feed

	mounts      *mount.Router
	policies    *access.Policies
	tokens      *token.Store
	entities    *identity.Store
	enrollments *enrollment.Store
	variables   *variables.Store
}

// New returns a store.
func New(mounts *mount.Router, policies *access.Policies, tokens *token.Store, entities *identity.Store, enrollments *enrollment.Store, variables *variables.Store) *Store {
	return &Store{mounts: mounts, policies: policies, tokens: tokens, entities: entities, enrollments: enrollments, variables: variables}
}

// Domain returns the routes, records and job of apps.
func (s *Store) Domain() domain.Domain {
	const one = "apps/{owner}/{name}/{environment}"
	const identity = one + "/identities/{id}"
	all := engine.Handle(engine.Read, "apps", "list the apps that the caller can read", list)
	service := engine.Handle(engine.Write, "services/{owner}/{name}", "create the missing apps of a service, without an identity", s.createService).
		AffectingFound(impact.None, serviceSubjects).WithAccess(impact.Grants)
	all.Open, service.Open = true, true
	write := func(pattern, summary string) engine.Route {
		route := engine.Handle(engine.Write, pattern, summary, s.write).Affecting(impact.Reveal).WithAccess(impact.Either).
			Disclosing("Returns the AppRole role ID of an app.")
		route.Exists = func(call *engine.Call) (bool, error) {
			r, err := s.begin(context.Background(), call, false)
			return err == nil && r.selected() != nil, err
		}
		return route
	}
	return domain.Domain{
		Records:     engine.Declare(engine.RestoreWithCluster, Prefix+"*", issuersPrefix+"*", variables.AppsFence),
		Credentials: s.tokenInventory(),
		Jobs:        []cluster.Job{{Name: turnsJob, Run: s.giveTurns}},
		Sys: engine.Administering(impact.Either,
			all, service, write(one, "create or update an app with its directory, policy and role"),
			engine.Handle(engine.Read, one, "read an app and the configuration for its service", s.read).Affecting(impact.Reveal).
				Disclosing("Returns the AppRole role ID of an app."),
			teams.Removal(engine.Handle(engine.Delete, one, "remove an app and revoke its credentials; its secrets are kept", s.remove).Withdrawing()),
			engine.Handle(engine.Write, one+"/credential", "issue an enrollment token or a SecretID for an app", s.credential).Issuing().WithAccess(impact.Grants),
			engine.Handle(engine.Write, one+"/check", "check an app, and explain why a credential does not match it", s.check).AsReadOnly(),
			engine.Handle(engine.Read, one+"/identities", "list the identities of an app", s.listIdentities),
			write(identity, "add an identity to an app, or update it").StandingFor(one),
			engine.Handle(engine.Read, identity, "read an identity of an app and the configuration for its workload", s.read).StandingFor(one).Affecting(impact.Reveal).
				Disclosing("Returns the AppRole role ID of an app."),
			teams.Removal(engine.Handle(engine.Delete, identity, "remove an identity of an app and revoke its credentials", s.removeIdentity).StandingFor(one).Withdrawing()),
			engine.Handle(engine.Write, identity+"/credential", "issue an enrollment token or a SecretID for an identity of an app", s.credential).
				StandingFor(one+"/credential").Issuing().WithAccess(impact.Grants),
			engine.Handle(engine.Write, identity+"/check", "check an identity of an app, and explain why a credential does not match it", s.check).AsReadOnly(),
			engine.Handle(engine.Write, one+"/tokens", "create a service token, with which one string starts an app", s.createToken).
				StandingFor(one+"/credential").Issuing().WithAccess(impact.Grants),
			engine.Handle(engine.Read, one+"/tokens", "list the service tokens of an app, with their last use", s.listTokens),
			teams.Removal(engine.Handle(engine.Delete, one+"/tokens/{token}", "revoke a service token by its ID or name", s.revokeToken).WithAccess(impact.Withdraws)),
		),
	}
}

func idOf(a *conclavev1.App) string { return a.Owner + "/" + a.Name + "/" + a.Environment }

// request is a request about one app.
type request struct {
	*Store
	ctx  context.Context
	call *engine.Call
	tx   *state.Tx
	// id is OWNER/NAME/ENVIRONMENT. named is the ID of the identity in the path, if there is one.
	id, named string
	// record has no App unless the app exists.
	record  *peerv1.AppRecord
	changes []*conclavev1.AppChange
	// authorized skips the comparison of the app with the permissions of the caller.
	authorized bool
}

// newRequest sends the changes of a dry run to a transaction that is never committed.
func (s *Store) newRequest(ctx context.Context, call *engine.Call, dryRun bool) *request {
	r := &request{Store: s, ctx: ctx, call: call, tx: state.Whole(call.Tx)}
	if dryRun {
		r.tx = r.tx.View.Begin(true)
	}
	return r
}

func (r *request) load(id string) (err error) {
	r.id = id
	r.record, err = state.Read(r.tx, Prefix+id, new(peerv1.AppRecord))
	return err
}

func (r *request) save() error {
	var workloads []string
	r.record.App.FurtherIdentities = nil
	for _, a := range r.identities() {
		if workload(a) != "" {
			workloads = append(workloads, workload(a))
		}
		if a.IdentityId != "" {
			r.record.App.FurtherIdentities = append(r.record.App.FurtherIdentities, a.IdentityId)
		}
	}
	if r.record.Shared {
		r.record.App.Shared = new(true)
	}
	old, err := state.Read(r.tx, Prefix+r.id, new(peerv1.AppRecord))
	if err != nil || proto.Equal(old, r.record) {
		return err
	}
	err = state.WriteIndexed(r.tx, Prefix+r.id, r.record, Index{r.record.App.Mount, workloads, r.record.Shared}.encode(r.record.App.Turns))
	if err != nil || len(old.Grants)+len(r.record.Grants) == 0 {
		return err
	}
	return cmp.Or(r.grantsChanged(), r.updateIncluders(old.Grants))
}

// begin loads the app in the request's path.
func (s *Store) begin(ctx context.Context, call *engine.Call, dryRun bool) (*request, error) {
	r := s.newRequest(ctx, call, dryRun)
	if slices.Contains(call.Route.Params, "id") {
		r.named = call.Param("id")
	}
	return r, r.load(call.Param("owner") + "/" + call.Param("name") + "/" + call.Param("environment"))
}

var errNoApp = fault.New(fault.NotFound, "there is no such service or environment; run 'conclave env services'")

// find is begin for an app or identity that must exist.
func (s *Store) find(ctx context.Context, call *engine.Call, dryRun bool) (*request, error) {
	r, err := s.begin(ctx, call, dryRun)
	switch {
	case err != nil:
	case r.record.App == nil:
		err = errNoApp
	case r.selected() == nil:
		err = fault.New(fault.NotFound, "the app has no such identity; run '%s'", r.scope().Command("app identity list"))
	}
	return r, err
}

func (r *request) note(action, kind, name, detail string) {
	r.changes = append(r.changes, &conclavev1.AppChange{Action: action, Kind: kind, Name: name, Detail: detail})
}

// auditChanges names the changed policy and role, because invoke leaves no audit records.
func (r *request) auditChanges(policies []string) {
	r.call.Audit("app_policies", strings.Join(policies, ","))
	for _, kind := range []string{"policy", "role", "previews", "turns"} {
		var changed []string
		for _, x := range r.changes {
			if x.Action != keep && x.Kind == kind {
				changed = append(changed, x.Action+" "+x.Name)
			}
		}
		if changed != nil {
			r.call.Audit(kind+"_change", strings.Join(changed, ","))
		}
	}
}

// invoke runs the route for a role or policy in the request's transaction, so that its owner
// validates and stores it. The caller's policies do not apply, so it never reaches a secrets
// engine.
func (r *request) invoke(verb engine.Verb, path string, in proto.Message) (proto.Message, error) {
	t, found := r.mounts.Resolve(r.tx.View, verb, path, func(route *engine.Route) bool { return in == nil || route.Takes(in) })
	if !found || t.Mount.Secrets() {
		return nil, r.mounts.NoRoute(r.tx.View, verb, path)
	}
	if in == nil {
		in = t.Route.Input()
	}
	inner := &engine.Call{Path: t.Rest, Route: t.Route, Now: r.call.Now, Options: t.Mount.Options, Tx: r.tx.Below(t.Mount.Prefix), Answers: r.call.Answers, Caller: r.call.Caller}
	return t.Route.Handle(r.ctx, inner, in)
}

func list(ctx context.Context, call *engine.Call, in *conclavev1.ListAppsRequest) (*conclavev1.ListAppsResponse, error) {
	by, tx := access.CallerOf(ctx), state.Whole(call.Tx)
	if by == nil {
		return nil, access.ErrAnonymous
	}
	var ids []string
	for path := range tx.View.Scan(Prefix, "") {
		if id := path[len(Prefix):]; by.May(policy.Read, access.CalledBy(ctx).From+"sys/apps/"+id, call.Now) {
			ids = append(ids, id)
		}
	}
	out := new(conclavev1.ListAppsResponse)
	ids, out.NextAfter = engine.Page(ids, in.After, in.Limit, engine.ByName)
	for _, id := range ids {
		record, err := state.Read(tx, Prefix+id, new(peerv1.AppRecord))
		if err != nil {
			return nil, err
		}
		out.Apps = append(out.Apps, record.App)
	}
	return out, nil
}

func (s *Store) read(ctx context.Context, call *engine.Call, _ *conclavev1.AppRequest) (*conclavev1.AppDetails, error) {
	r, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	return r.details(r.selected())
}

func (r *request) details(a *conclavev1.App) (*conclavev1.AppDetails, error) {
	text, err := state.Read(r.tx, access.PoliciesPrefix+policyName(a), new(peerv1.PolicyRecord))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.AppDetails{
		App: a, Changes: r.changes, Policy: text.Text,
		Identity: a.Identity, Subject: subjectAsWritten(a), Branch: branchAsWritten(a), AuthPath: a.AuthPath, Policies: a.Policies, Addresses: a.Addresses, Previews: a.GetPreviews(),
	}
	if a.Identity == "" {
		return out, nil
	}
	if a.Identity == appRole {
		role, err := r.invoke(engine.Read, rolePath(a)+"/role-id", nil)
		if id, ok := role.(*conclavev1.AppRoleID); ok {
			out.RoleId = id.RoleId
		} else {
			r.call.Warn("The snippet has no RoleID, because the role cannot be read (%s); run '%s'", fault.From(err).Msg, r.scope().Command("env check"))
		}
	}
	out.SnippetKind = kinds[a.Identity].snippet
	if slices.Contains([]string{github, gitlab, anyJWT, serviceToken}, a.Identity) {
		service, err := r.serviceString(a, a.Addresses, 0)
		out.Service = &service
		if err != nil {
			return nil, err
		}
	}
	out.Snippet, err = r.snippet(r.tx.View, out)
	return out, err
}

func (s *Store) credential(ctx context.Context, call *engine.Call, in *conclavev1.AppCredentialRequest) (*conclavev1.AppCredential, error) {
	r, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	a := r.selected()
	if a.Identity == "" {
		return nil, fault.New(fault.Precondition, "the app has no default identity; select another with --id, or run '%s'", r.scope().Command("app identity add --identity KIND"))
	}
	if a.Identity == serviceToken {
		return nil, fault.New(fault.Invalid, "the token identity has service tokens; run '%s'", r.scope().Command("env token create --name LABEL"))
	}
	if a.Identity != appRole && a.Identity != certificate {
		return nil, fault.New(fault.Invalid, "an app with the %s identity needs no credential from Conclave; its platform issues one", a.Identity)
	}
	if err := r.permit(a); err != nil {
		return nil, err
	}
	r.recordIssuer(a)
	call.Narrate("issued a credential for the machine login %s of %s", IdentityID(a), titleOf(r.id))
	if a.Identity == appRole {
		return r.secretID(a, in.TtlSeconds)
	}
	t, err := s.enrollments.CreateToken(ctx, call, &conclavev1.CreateEnrollmentTokenRequest{
		Name: a.Role, Policies: policiesOf(a), TtlSeconds: in.TtlSeconds, Owner: a.Owner, Environment: a.Environment, Addresses: a.Addresses,
	}, enrolledAs(a))
	if err != nil {
		return nil, err
	}
	return &conclavev1.AppCredential{Credential: t.Token, Id: t.Id, Expires: t.Expires}, nil
}

// scope is for the commands that a message suggests.
func (r *request) scope() advice.Scope { return advice.ForApp(r.id) }
