// Package app onboards a service in one transaction: a labeled directory, a read-only policy for
// it, and the role or certificates that get the policy.
//
// The routes write policies and roles on behalf of callers who may not write them directly. A team
// is therefore never asked for policy text or role fields. Both are derived from the request's
// path, and delegation.go verifies that the caller holds all that the result grants (ADR 61).
package app

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
)

// prefix begins the records of apps, OWNER/NAME/ENVIRONMENT. Index.Owner is the KV mount, and
// Index.Description names the workload that can log in.
const prefix = "core/apps/"

// fencePath changes whenever an app gets a workload. A scan is not guarded, so concurrent requests
// could otherwise claim the same one.
const fencePath = "core/apps-fence"

// Store manages apps. Make it with New.
type Store struct {
	mounts      *mount.Router
	policies    *access.Policies
	tokens      *token.Store
	enrollments *enrollment.Store
}

// New returns a store.
func New(mounts *mount.Router, policies *access.Policies, tokens *token.Store, enrollments *enrollment.Store) *Store {
	return &Store{mounts, policies, tokens, enrollments}
}

// Domain returns the routes and records of apps.
func (s *Store) Domain() domain.Domain {
	const one = "apps/{owner}/{name}/{environment}"
	all := engine.Handle(engine.Read, "apps", "list the apps that the caller can read", list)
	all.Open = true
	write := engine.Handle(engine.Write, one, "create or update an app with its directory, policy and role", s.write).
		Affecting(impact.Reveal).WithAccess(impact.Either).
		Disclosing("Returns the AppRole role ID of an app.")
	write.Exists = func(call *engine.Call) (bool, error) {
		_, ok, err := state.Whole(call.Tx).Get(prefix + call.Path)
		return ok, err
	}
	return domain.Domain{
		Records: engine.Declare(engine.RestoreWithCluster, prefix+"*", fencePath),
		Sys: engine.Administering(impact.Either,
			all, write,
			engine.Handle(engine.Read, one, "read an app and the configuration for its service", s.read).Affecting(impact.Reveal).
				Disclosing("Returns the AppRole role ID of an app."),
			engine.Handle(engine.Delete, one, "remove an app and revoke its credentials; its secrets are kept", s.remove).Withdrawing(),
			engine.Handle(engine.Write, one+"/credential", "issue an enrollment token or a SecretID for an app", s.credential).Issuing().WithAccess(impact.Grants),
			engine.Handle(engine.Write, one+"/check", "check an app, and explain why a credential does not match it", s.check).AsReadOnly(),
		),
	}
}

// DirectoryLabels returns the owner and environment of the app whose directory contains a path of a
// KV mount. Both are empty if there is none.
func DirectoryLabels(v *state.View, mountPath, path string) engine.Labels {
	parts := strings.SplitN(path, "/", 4)
	if len(parts) < 4 {
		return engine.Labels{}
	}
	if x := v.Index(prefix + path[:len(path)-len(parts[3])-1]); x == nil || x.Owner != mountPath {
		return engine.Labels{}
	}
	return engine.Labels{Owner: parts[0], Environment: parts[2]}
}

func idOf(a *conclavev1.App) string { return a.Owner + "/" + a.Name + "/" + a.Environment }

// request is a request about one app.
type request struct {
	*Store
	ctx  context.Context
	call *engine.Call
	tx   *state.Tx
	// stored has no App unless the app exists.
	stored  *peerv1.AppRecord
	changes []*conclavev1.AppChange
}

// begin loads the app. The changes of a dry run go to a transaction that is never committed.
func (s *Store) begin(ctx context.Context, call *engine.Call, dryRun bool) (*request, error) {
	r := &request{Store: s, ctx: ctx, call: call, tx: state.Whole(call.Tx)}
	if dryRun {
		r.tx = r.tx.View.Begin(true)
	}
	var err error
	r.stored, err = state.Read(r.tx, prefix+call.Path, new(peerv1.AppRecord))
	return r, err
}

// find is begin for an app that must exist.
func (s *Store) find(ctx context.Context, call *engine.Call, dryRun bool) (*request, error) {
	r, err := s.begin(ctx, call, dryRun)
	if err == nil && r.stored.App == nil {
		err = fault.New(fault.NotFound, "there is no such app; run 'conclave app list'")
	}
	return r, err
}

func (r *request) note(action, kind, name, detail string) {
	r.changes = append(r.changes, &conclavev1.AppChange{Action: action, Kind: kind, Name: name, Detail: detail})
}

// auditChanges names the changed policy and role, because invoke leaves no audit records.
func (r *request) auditChanges(a *conclavev1.App) {
	r.call.Audit("app_policies", strings.Join(policiesOf(a), ","))
	for _, x := range r.changes {
		if x.Action != keep && (x.Kind == "policy" || x.Kind == "role") {
			r.call.Audit(x.Kind+"_change", x.Action+" "+x.Name)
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
	for path := range tx.View.Scan(prefix, "") {
		if id := path[len(prefix):]; by.May(policy.Read, access.CalledBy(ctx).From+"sys/apps/"+id, call.Now) {
			ids = append(ids, id)
		}
	}
	out := new(conclavev1.ListAppsResponse)
	ids, out.NextAfter = engine.Page(ids, in.After, in.Limit, engine.ByName)
	for _, id := range ids {
		record, err := state.Read(tx, prefix+id, new(peerv1.AppRecord))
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
	return r.details(r.stored.App)
}

func (r *request) details(a *conclavev1.App) (*conclavev1.AppDetails, error) {
	text, err := state.Read(r.tx, access.PoliciesPrefix+a.Role, new(peerv1.PolicyRecord))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.AppDetails{App: a, Changes: r.changes, Policy: text.Text}
	if a.Identity == appRole {
		role, err := r.invoke(engine.Read, rolePath(a)+"/role-id", nil)
		if id, ok := role.(*conclavev1.AppRoleID); ok {
			out.RoleId = id.RoleId
		} else {
			r.call.Warn("The snippet has no RoleID, because the role cannot be read (%s); run 'conclave app check'", fault.From(err).Msg)
		}
	}
	out.SnippetKind = kinds[a.Identity].snippet
	out.Snippet, err = snippet(r.tx.View, a, out.RoleId)
	return out, err
}

func (s *Store) credential(ctx context.Context, call *engine.Call, in *conclavev1.AppCredentialRequest) (*conclavev1.AppCredential, error) {
	r, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	a := r.stored.App
	if a.Identity != appRole && a.Identity != certificate {
		return nil, fault.New(fault.Invalid, "an app with the %s identity needs no credential from Conclave; its platform issues one", a.Identity)
	}
	if err := r.permit(a); err != nil {
		return nil, err
	}
	if a.Identity == appRole {
		return r.secretID(a, in.TtlSeconds)
	}
	t, err := s.enrollments.CreateToken(ctx, call, &conclavev1.CreateEnrollmentTokenRequest{
		Name: a.Role, Policies: policiesOf(a), TtlSeconds: in.TtlSeconds, Owner: a.Owner, Environment: a.Environment, Addresses: a.Addresses,
	}, idOf(a))
	if err != nil {
		return nil, err
	}
	return &conclavev1.AppCredential{Credential: t.Token, Id: t.Id, Expires: t.Expires}, nil
}
