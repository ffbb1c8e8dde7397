package app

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
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/policyhistory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
	"github.com/conclave-secrets/conclave/lifecycle/rollout"
	"github.com/conclave-secrets/conclave/lifecycle/servers"
)

// The actions of an AppChange.
const (
	create = "create"
	update = "update"
	keep   = "keep"
	remove = "delete"
	revoke = "revoke"
)

const keptEdits = "edited directly; overwrite restores it"

func (s *Store) write(ctx context.Context, call *engine.Call, in *conclavev1.WriteAppRequest) (*conclavev1.AppDetails, error) {
	r, err := s.begin(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	if r.named != "" && r.record.App == nil {
		return nil, errNoApp
	}
	a, err := r.writeIdentity(in)
	if err != nil {
		return nil, err
	}
	if r.named != "" {
		call.Narrate("saved the machine login %s of %s", r.named, titleOf(r.id))
	}
	out, err := r.details(a)
	if err == nil && in.DryRun { // a RoleID from a dry run would be wrong
		out.Snippet, out.RoleId = "", ""
	}
	return out, err
}

// writeIdentity writes the identity that r.named selects, and the app if it is new.
func (r *request) writeIdentity(in *conclavev1.WriteAppRequest) (*conclavev1.App, error) {
	a, err := newApp(r.id, cmp.Or(in.Mount, r.record.App.GetMount(), teamMount(r.tx.View, r.call.Param("owner"))))
	if err != nil {
		return nil, err
	}
	if err := specify(a, r.identityID(), in); err != nil {
		return nil, err
	}
	if err := r.admit(a); err != nil {
		return nil, err
	}
	r.keepIDs(a)
	policyEdited, roleEdited, err := r.edited(a)
	if err != nil {
		return nil, err
	}
	next := &peerv1.AppRecord{App: a, RoleDigest: identityIn(r.record, a.IdentityId).GetRoleDigest()}
	if err := r.noteDirectory(a); err != nil {
		return nil, err
	}
	if err := r.writePolicy(a, policyEdited, in.Overwrite); err != nil {
		return nil, err
	}
	if a.Identity == certificate {
		err = r.writeCertificates(a)
	} else {
		err = r.writeRole(next, in, roleEdited)
	}
	if err != nil {
		return nil, err
	}
	r.notePreviews(a)
	if old := r.previous(a); old != nil && !slices.Equal(old.Addresses, a.Addresses) {
		r.note(update, "addresses", cmp.Or(strings.Join(a.Addresses, ","), "all nodes"), "for new snippets and enrollment tokens")
	}
	r.setTurns(a, in.Turns)
	r.setIdentity(next)
	r.recordIssuer(a)
	if err := r.save(); err != nil {
		return nil, err
	}
	if !in.DryRun {
		r.auditChanges(policiesOf(a))
	}
	r.warnOfDenies(a)
	if a.PullRequests {
		r.call.Warn("Everyone who can push a branch to %s can read the app's secrets, unless its GitHub environment %s requires a reviewer", a.Subject, a.Environment)
	}
	return a, nil
}

// admit verifies that the app can be written, and sets when it was created.
func (r *request) admit(a *conclavev1.App) error {
	old := r.previous(a)
	switch {
	case a.Identity == certificate && r.tx.View.Namespace() != "":
		return invalid("certificates of the cluster belong to the root namespace; in another namespace, use the approle or spiffe identity")
	case r.record.App != nil && r.record.App.Mount != a.Mount:
		return errOtherMount(r.record.App)
	case old != nil && (old.Identity != a.Identity || old.AuthPath != a.AuthPath):
		return fault.New(fault.AlreadyExists, "the app's identity %q is of the kind %s, and its kind and auth method cannot change; add another with '%s', or run '%s' first", IdentityID(a), old.Identity, r.scope().Command("app identity add --id ID --identity KIND"), r.scope().Command("app identity remove --id ID"))
	case old == nil && a.Identity == serviceToken && r.tokenIdentity() != nil:
		return fault.New(fault.AlreadyExists, "the app has the token identity %s, and needs no other; run '%s'", IdentityID(r.tokenIdentity()), r.scope().Command("env token create --name LABEL"))
	case old == nil && a.IdentityId != "" && len(r.record.Further) >= maxFurther:
		return fault.New(fault.Exhausted, "an app can have at most %d further identities; run '%s'", maxFurther, r.scope().Command("app identity remove --id ID"))
	}
	if err := r.permit(a); err != nil {
		return err
	}
	if err := r.checkWorkload(a); err != nil {
		return err
	}
	for _, name := range a.Policies {
		if r.tx.View.RevisionOf(access.PoliciesPrefix+name) == 0 {
			return invalid("the policy %s does not exist; run 'conclave policy list'", name)
		}
	}
	if r.record.App == nil {
		if err := r.setShared(r.record.Shared); err != nil {
			return err
		}
	}
	if old != nil {
		a.Created, a.CreatedBy = old.Created, old.CreatedBy
		return nil
	}
	a.Created, a.CreatedBy = timestamppb.New(r.call.Now.Truncate(time.Second)), r.call.Caller
	if app := r.record.App; app != nil && a.IdentityId == "" {
		a.Created, a.CreatedBy = app.Created, app.CreatedBy
	}
	text, err := r.digest(access.PoliciesPrefix + a.Role)
	role, failed := r.roleDigest(a)
	if err = cmp.Or(err, failed); err == nil && (text != nil && r.record.App == nil || role != nil) {
		return fault.New(fault.AlreadyExists, "a policy or role named %s exists and belongs to no app; delete it, or choose another name", a.Role)
	}
	return err
}

// directory returns the KV mount of an app, the number of secrets in its directory, and the names
// of those that the app cannot read because of their environment.
func (r *request) directory(a *conclavev1.App) (m *mount.Mount, secrets int, unreadable []string, err error) {
	m, rest := r.mounts.Of(r.tx.View, a.Mount)
	if m == nil || rest != "" || m.Engine.Type != "kv" {
		return nil, 0, nil, fault.New(fault.Precondition, "no versioned KV engine is mounted at %s; run 'conclave mount list'", a.Mount)
	}
	inside := m.Prefix + idOf(a) + "/"
	for path, x := range r.tx.View.Scan(inside, "") {
		if secrets++; x.Environment != a.Environment {
			unreadable = append(unreadable, a.Directory+"/"+path[len(inside):])
		}
	}
	return m, secrets, unreadable, nil
}

func unreadableText(a *conclavev1.App, paths []string) string {
	which := paths[0]
	if len(paths) > 1 {
		which += fmt.Sprintf(" and %d more", len(paths)-1)
	}
	return fmt.Sprintf("The app cannot read %s, because the environment label is not %s; run 'conclave kv metadata put PATH --env %[2]s'", which, advice.Quote(a.Environment))
}

// noteDirectory changes nothing: the app's record labels the secrets that are created from now on.
func (r *request) noteDirectory(a *conclavev1.App) error {
	m, secrets, unreadable, err := r.directory(a)
	if err != nil {
		return err
	}
	if err := m.Options.CheckLabels(new(engine.Labels), engine.Labels{Owner: a.Owner, Environment: a.Environment}); err != nil {
		return err
	}
	if len(unreadable) > 0 {
		r.call.Warn("%s", unreadableText(a, unreadable))
	}
	action, detail := keep, fmt.Sprintf("new secrets get owner=%s and environment=%s", a.Owner, a.Environment)
	if r.record.App == nil {
		if action = create; secrets > 0 {
			detail += fmt.Sprintf("; existing secrets: %d", secrets)
		}
	}
	r.note(action, "directory", a.Directory+"/", detail)
	return nil
}

func (r *request) writePolicy(a *conclavev1.App, edited, overwrite bool) error {
	name, action := policyName(a), create
	path, detail := access.PoliciesPrefix+name, "reads the directory's "+a.Environment+" secrets"
	var restored []string
	if r.named == "" && (!edited || overwrite) {
		if restored = r.restoreGrants(a); restored != nil {
			detail += ", and again " + strings.Join(restored, ", ")
		}
	}
	switch {
	case edited && overwrite, restored != nil && r.tx.View.RevisionOf(path) != 0:
		action = update
	case edited:
		r.note(keep, "policy", name, keptEdits)
		return nil
	case r.tx.View.RevisionOf(path) != 0:
		r.note(keep, "policy", name, detail)
		return nil
	}
	r.note(action, "policy", name, detail)
	return r.storePolicy(a)
}

func (r *request) storePolicy(a *conclavev1.App) error {
	grants, err := variables.WithSets(r.tx, r.record.Grants)
	if err != nil {
		return err
	}
	in := &conclavev1.WritePolicyRequest{Policy: policyText(a, "", grants)}
	if _, err := r.invoke(engine.Write, "sys/policies/acl/"+policyName(a), in); err != nil {
		return err
	}
	r.record.PolicyDigest, err = r.digest(access.PoliciesPrefix + policyName(a))
	return err
}

// accepts describes who can log in, and with which policies.
func accepts(a *conclavev1.App) string {
	text := "accepts " + cmp.Or(fullSubject(a), "its SecretIDs")
	switch {
	case a.Identity == certificate:
		text = "one for each enrolled server"
	case a.Identity == serviceToken:
		text = "accepts its service tokens"
	case a.Tag != "":
		text += ", tag " + a.Tag + ", environment " + a.Environment
	case a.PullRequests:
		text += ", pull requests, environment " + a.Environment
	case a.Branch != "":
		text += ", branch " + a.Branch + ", environment " + a.Environment
	}
	if len(a.Policies) > 0 {
		text += "; also grants " + strings.Join(a.Policies, ", ")
	}
	return text
}

func (r *request) writeCertificates(a *conclavev1.App) error {
	old := r.previous(a)
	switch {
	case old == nil:
		r.note(create, "certificate", a.Role, accepts(a))
	case slices.Equal(old.Policies, a.Policies):
		r.note(keep, "certificate", a.Role, accepts(a))
	default:
		r.note(update, "certificate", a.Role, accepts(a)+was(old))
		enrolled, err := enrollment.Of(r.tx, r.call.Now, enrolledAs(a))
		if err != nil {
			return err
		}
		return enrolled.SetPolicies(r.tx, policiesOf(a))
	}
	return nil
}

func was(old *conclavev1.App) string { return " (was: " + accepts(old) + ")" }

func (r *request) writeRole(next *peerv1.AppRecord, in *conclavev1.WriteAppRequest, edited bool) error {
	a, old := next.App, cmp.Or(r.previous(next.App), next.App)
	m, err := r.method(a)
	if err != nil {
		return err
	}
	existing, err := r.roleDigest(a)
	if err != nil {
		return err
	}
	narrows := fullSubject(old) != fullSubject(a) || refOf(old) != refOf(a) || len(access.Difference(old.Policies, a.Policies)) > 0
	changed, bundle := narrows || !slices.Equal(old.Policies, a.Policies), ""
	if a.Identity == spiffe {
		if bundle, err = r.trustBundle(a, m, in.TrustBundle); err != nil {
			return err
		}
		stored, _ := r.invoke(engine.Read, rolePath(a), nil) // a missing role has no bundle
		role, _ := stored.(*conclavev1.CertRole)
		changed = changed || role.GetCertificate() != bundle
	}
	switch detail := accepts(a); {
	case existing == nil:
		r.note(create, "role", rolePath(a), detail)
	case edited && !in.Overwrite && changed:
		return fault.New(fault.Conflict, "the role %s was edited directly, and this change would discard the edits; add --overwrite to do that", rolePath(a))
	case edited && !in.Overwrite:
		r.note(keep, "role", rolePath(a), keptEdits)
		return nil
	case !edited && !changed:
		r.note(keep, "role", rolePath(a), detail)
		return nil
	default:
		if err := r.replaceRole(a, old, edited, narrows); err != nil {
			return err
		}
	}
	if _, err := r.invoke(engine.Write, rolePath(a), roleOf(a, m.Engine.Type, bundle)); err != nil {
		return err
	}
	next.RoleDigest, err = r.roleDigest(a)
	return err
}

// replaceRole prepares the write of an existing role. A write changes only the fields that it sets,
// so the role is deleted first, except where that would needlessly revoke SecretIDs.
func (r *request) replaceRole(a, old *conclavev1.App, edited, narrows bool) error {
	detail := accepts(a)
	if detail != accepts(old) {
		detail += was(old)
	} else if !edited {
		detail += "; new trust bundle"
	}
	if edited || narrows {
		r.tokens.EndDeleted(r.tx, r.call.Now, rolePath(a))
		detail += "; revokes its tokens"
	}
	if a.Identity == appRole && edited {
		detail += ", RoleID and SecretIDs"
	}
	r.note(update, "role", rolePath(a), detail)
	if a.Identity == serviceToken && !edited && !narrows {
		r.call.Warn("Existing service tokens keep their policies; replace them with '%s'", r.scope().Command("env token create --name LABEL"))
	}
	if a.Identity == appRole && !edited {
		return nil
	}
	_, err := r.invoke(engine.Delete, rolePath(a), nil)
	return err
}

func (s *Store) remove(ctx context.Context, call *engine.Call, in *conclavev1.RemoveAppRequest) (*conclavev1.AppDetails, error) {
	r, err := s.find(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	a := r.record.App
	if err := cmp.Or(r.permitDirectory(a), r.checkUnused()); err != nil {
		return nil, err
	}
	for _, identity := range r.identities() {
		if err := r.revokeIdentity(identity); err != nil {
			return nil, err
		}
	}
	if r.tx.View.RevisionOf(access.PoliciesPrefix+a.Role) != 0 {
		r.note(remove, "policy", a.Role, "")
		if !in.DryRun {
			if err := policyhistory.Record(r.ctx, r.call, a.Role, ""); err != nil {
				return nil, err
			}
		}
		r.tx.Delete(access.PoliciesPrefix + a.Role)
	}
	if _, secrets, _, err := r.directory(a); err == nil { // the mount may be gone
		r.note(keep, "directory", a.Directory+"/", fmt.Sprintf("secrets: %d", secrets))
	}
	stopped, err := s.StopSchedules(r.tx, r.id)
	if err != nil {
		return nil, err
	}
	for _, name := range stopped {
		r.note(remove, "rotation schedule", name, "")
	}
	r.tx.Delete(Prefix + r.id)
	servers.Forget(r.tx, r.id)
	rollout.Forget(r.tx, r.id)
	if !in.DryRun {
		r.auditChanges(policiesOf(a))
	}
	return &conclavev1.AppDetails{App: a, Changes: r.changes}, r.grantsChanged()
}

func (r *request) revokeIdentity(a *conclavev1.App) error {
	if err := r.permitDirectory(a); err != nil {
		return err
	}
	return r.revokeCredentials(a)
}

func (r *request) revokeCredentials(a *conclavev1.App) error {
	r.forgetIssuers(a)
	if a.Identity != certificate {
		if role, err := r.roleDigest(a); role == nil {
			return err
		}
		r.note(remove, "role", rolePath(a), "revokes its tokens and their leases")
		r.tokens.EndDeleted(r.tx, r.call.Now, rolePath(a))
		_, err := r.invoke(engine.Delete, rolePath(a), nil)
		return err
	}
	enrolled, err := enrollment.Of(r.tx, r.call.Now, enrolledAs(a))
	if err != nil {
		return err
	}
	for _, c := range enrolled.Certificates {
		r.note(revoke, "certificate", c.Serial, c.Host)
	}
	for _, t := range enrolled.Tokens {
		r.note(revoke, "enrollment token", t.Id, "")
	}
	return enrolled.Revoke(r.tx)
}
