package enrollment

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/password"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// pastedAddresses keeps an invitation within the 1,024 bytes of a terminal line on macOS. A context
// learns the other nodes.
const pastedAddresses = 3

// account is a user of an auth method that accepts invitations. The user may not exist yet.
type account struct {
	people.Login
	engine.Invitations
	// call is for the methods of Invitations.
	call *engine.Call
}

func (s *Store) account(call *engine.Call, path, name string) (*account, error) {
	tx, path := state.Whole(call.Tx), cmp.Or(strings.TrimPrefix(strings.Trim(path, "/"), mount.Auth), "userpass")
	if canonical, err := engine.UserName(name); err != nil || canonical != name || strings.ContainsAny(name, "/:") || engine.CheckPlainPath(name) != nil {
		return nil, fault.New(fault.Invalid, "a username must be lowercase, contain no space, slash, colon or percent sign, and not start or end with a dot")
	}
	m, rest := s.Mounts.Of(tx.View, mount.Auth+path)
	if m == nil || rest != "" || m.Engine.Auth.Invitations == nil {
		return nil, fault.New(fault.Precondition, "no userpass method is enabled at %.128q; run 'conclave auth enable userpass', or specify the method's path", mount.Auth+path)
	}
	inner := m.Call(tx, call.Now)
	inner.Path, inner.Answers, inner.Passwords = name, call.Answers, password.For(tx, s.Mounts, m, name, false)
	return &account{people.Login{Mount: m, Path: path, Name: name}, m.Engine.Auth.Invitations, inner}, nil
}

// invitedAccount lets a reset without a path find a person whose method was moved, as before an
// import from Vault. An operator's reset must not go to a namesake, or a lost key would stay valid.
func (s *Store) invitedAccount(call *engine.Call, in *conclavev1.CreateInvitationRequest) (*account, error) {
	if in.AuthPath != "" || !in.Replace {
		return s.account(call, in.AuthPath, in.Name)
	}
	matches, err := s.People.Find(state.Whole(call.Tx), call.Now, in.Name)
	if err != nil {
		return nil, err
	}
	var paths, certified, native []string
	for _, m := range matches {
		for _, l := range m.Logins {
			if l.Engine.Auth.Invitations == nil {
				continue
			}
			if paths = append(paths, l.Path); m.ByCertificate && in.Operator {
				certified = append(certified, l.Path)
			}
			if l.Config.GetImportedFrom() == "" {
				native = append(native, l.Path)
			}
		}
	}
	switch {
	case len(certified) == 1:
		return s.account(call, certified[0], in.Name)
	case len(paths) == 1:
		return s.account(call, paths[0], in.Name)
	case in.Operator && len(native) == 1: // the certificate has expired or was revoked
		return s.account(call, native[0], in.Name)
	case !in.Operator && len(native) < len(paths):
		return nil, fault.New(fault.Precondition, "several auth methods have this user; specify --path %s", strings.Join(paths, " or --path "))
	}
	return s.account(call, "", in.Name)
}

func (a *account) userPath() string {
	return mount.Auth + a.Path + "/" + a.Engine.Auth.Roles.Prefix + a.Name
}

// isAwaited is false after the user was deleted or invited again, or got a password.
func (s *Store) isAwaited(call *engine.Call, t *conclavev1.EnrollmentToken) bool {
	a, err := s.account(call, t.Invitee.AuthPath, t.Name)
	if err != nil {
		return false
	}
	awaited, _, _ := a.Status(a.call, t.Id) // a damaged user cannot accept either
	return awaited
}

func (s *Store) impliedByInvitation(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
	in := input.(*conclavev1.CreateInvitationRequest)
	a, err := s.invitedAccount(call, in)
	if err != nil {
		return nil, nil // invite reports it
	}
	requests, err := a.Implied(a.call)
	for i := range requests {
		requests[i].Path = mount.Auth + a.Path + "/" + requests[i].Path
	}
	return []engine.Subject{{Action: impact.None, Path: a.userPath(), Implies: requests}}, err
}

func (s *Store) invite(ctx context.Context, call *engine.Call, in *conclavev1.CreateInvitationRequest) (*conclavev1.EnrollmentToken, error) {
	return s.createInvitation(ctx, call, in, nil)
}

func (s *Store) createInvitation(ctx context.Context, call *engine.Call, in *conclavev1.CreateInvitationRequest, forTeam *bool) (*conclavev1.EnrollmentToken, error) {
	tx, by := state.Whole(call.Tx), access.CallerOf(ctx)
	if err := checkInviter(tx.View, by, in); err != nil {
		return nil, err
	}
	a, err := s.invitedAccount(call, in)
	if err != nil {
		return nil, err
	}
	t, content, err := s.newToken(ctx, call, in, 3*day, 365*day)
	if err != nil {
		return nil, err
	}
	t.Invitee = &conclavev1.Invitee{AuthPath: a.Path, Operator: in.Operator, Creators: by.Lineage(), ByFullAccess: by.IsRoot(), ForTeam: forTeam}
	if err := s.claimName(call, a, t.Invitee, in.Replace); err != nil {
		return nil, err
	}
	index := TokenIndex{Creator: by.Self(), Invitee: t.Invitee.EntityId, inviter: by.Namespace + " " + by.Record}
	if err := cmp.Or(warnOfApprover(call, a.Name), revokeEarlier(call, t.Invitee), a.Invite(a.call, t.Id), state.WriteIndexed(tx, TokensPrefix+t.Id, t, index.encode(t.Expires.Seconds))); err != nil {
		return nil, err
	}
	if len(in.Addresses) == 0 {
		content.Addresses = content.Addresses[:min(len(content.Addresses), pastedAddresses)]
	}
	content.Username, content.AuthPath, content.Operator = a.Name, a.Path, in.Operator
	if content.Namespace, err = tx.View.Path(); err != nil {
		return nil, err
	}
	call.Audit("enrollment_token_id", t.Id)
	s.noteInvitation(call, "create", a, t.Invitee)
	t.Token, err = enrolltoken.Encode(content)
	if link := s.Console.Invitation(t.Token); link != "" && !in.Operator { // only the CLI can keep an operator's key
		t.Link = &link
	}
	return t, err
}

const inviteNewPath = "sys/enrollment/invite-new"

// inviteNew gives the invitee nothing, so it needs no permission on users. That permission could
// recreate a deleted user with their roles. A wildcard from before this route must not allow it.
func (s *Store) inviteNew(ctx context.Context, call *engine.Call, in *conclavev1.InviteNewPersonRequest) (*conclavev1.EnrollmentToken, error) {
	by := access.CallerOf(ctx)
	rule := by.ACL.Decide(&policy.Question{Path: access.CalledBy(ctx).From + inviteNewPath, Capability: policy.Update, Now: call.Now}).Rule
	if !by.IsRoot() && !strings.HasSuffix(rule, inviteNewPath) {
		return nil, fault.New(fault.Denied, "permission denied: inviting requires a rule for exactly the path %s; ask an operator", inviteNewPath)
	}
	isFree, err := s.isAbandoned(call, in.Name)
	if err != nil {
		return nil, err
	}
	t, err := s.createInvitation(ctx, call, &conclavev1.CreateInvitationRequest{Name: in.Name, Replace: isFree}, new(true))
	if fault.Is(err, fault.AlreadyExists) || err == nil && t.Invitee.Replace != isFree {
		return nil, fault.New(fault.AlreadyExists, "this name is or was in use; choose another one. To replace an unused invitation, first remove the person from the team. "+
			"For a lost password, an operator runs 'conclave auth invite %s --reset'", advice.Quote(in.Name))
	}
	return t, err
}

// isAbandoned reports whether all that has the name is a user whose invitation ended unused, and
// who has no access.
func (s *Store) isAbandoned(call *engine.Call, name string) (bool, error) {
	a, err := s.account(call, "", name)
	if err != nil {
		return false, err
	}
	tx := state.Whole(call.Tx)
	tx.GuardRights()
	unclaimed, err := a.IsUnclaimed(a.call)
	matches, failure := s.People.Find(tx, call.Now, name)
	if err := cmp.Or(err, failure); err != nil || !unclaimed || len(matches) != 1 {
		return false, err
	}
	e := matches[0].Entity
	if e == nil || len(e.Aliases) > 1 || len(e.AllPolicies()) > 0 {
		return false, nil
	}
	for _, x := range tx.View.Scan(TokensPrefix, "") {
		if hasID(e, TokenIndexOf(x).Invitee) && access.Lives(x, call.Now) {
			return false, nil
		}
	}
	certificates, err := s.Authority.Certificates(tx.View, call.Now)
	return !slices.ContainsFunc(certificates, func(c *conclavev1.Certificate) bool { return hasID(e, c.EntityId) }), err
}

func checkInviter(v *state.View, by *access.Caller, in *conclavev1.CreateInvitationRequest) error {
	switch {
	case by == nil:
		return access.ErrAnonymous
	case !in.Operator:
		return nil
	case v.Namespace() != "":
		return fault.New(fault.Invalid, "operators belong to the root namespace; invite them there")
	case !by.IsRoot():
		return fault.New(fault.Denied, "permission denied: only a caller with full access can invite an operator")
	}
	return engine.CheckName("the name of an operator", in.Name)
}

var errOperator = fault.New(fault.Denied, "permission denied: this is an operator's name, so the inviter must have full access")

// claimName finds or creates the invitee's entity. It never uses that of a namesake, whose
// permissions the inviter would gain.
func (s *Store) claimName(call *engine.Call, a *account, invitee *conclavev1.Invitee, replace bool) error {
	tx := state.Whole(call.Tx)
	matches, err := s.People.Find(tx, call.Now, a.Name)
	if err != nil {
		return err
	}
	if invitee.EntityId, err = identity.ByAlias(tx, a.Mount, a.Name); err != nil {
		return err
	}
	invitee.Replace = invitee.EntityId != "" || identity.HasUser(tx.View, a.Mount, a.Name)
	if len(matches) > 0 && !replace {
		command := "conclave auth invite " + advice.Quote(a.Name) + " --reset"
		if invitee.Operator {
			command += " --operator"
		}
		return fault.New(fault.AlreadyExists, "the name belongs to %s; choose another name, or run '%s' for the same person", s.People.List(tx, call.Now, matches), command)
	}
	certificates, err := s.Authority.Certificates(tx.View, call.Now)
	if err != nil {
		return err
	}
	for _, m := range matches {
		operator := slices.ContainsFunc(certificates, func(c *conclavev1.Certificate) bool {
			return isOperator(c) && (c.Name == a.Name || hasID(m.Entity, c.EntityId))
		})
		switch {
		case operator && !invitee.ByFullAccess:
			return errOperator
		case !slices.ContainsFunc(m.Logins, a.Equal):
			call.Warn("The invitation is for %s. It neither replaces nor inherits the access of %s", a.Login, s.People.List(tx, call.Now, []*people.Match{m}))
		case !m.Enabled():
			return fault.New(fault.Precondition, "%s was offboarded; if the person has returned, run 'conclave write identity/entity/id/%s disabled=false'", a.Login, advice.Quote(m.ID))
		default:
			warnOfCertificates(call, m.Entity, certificates, invitee.Operator)
		}
	}
	switch {
	case invitee.EntityId != "":
	case invitee.ByFullAccess && len(matches) == 0:
		invitee.EntityId, err = identity.ReserveNamed(tx, call.Now, a.Mount, a.Name)
	default:
		invitee.EntityId, err = identity.Reserve(tx, call.Now, a.Mount, a.Name)
	}
	return err
}

func warnOfCertificates(call *engine.Call, e *identity.Entity, all []*conclavev1.Certificate, operator bool) {
	for _, c := range all {
		switch {
		case !hasID(e, c.EntityId):
		case c.RenewalTtlSeconds == 0:
			call.Warn("The person's certificate %s stays valid; to revoke it, run 'conclave operator cert revoke %s'", c.Name, advice.Quote(c.Serial))
		case !operator:
			call.Warn("Acceptance revokes the person's operator certificate; to issue a new one, invite again with --operator")
		}
	}
}

// warnOfApprover compares names, because the approver's certificate may be revoked already. The
// table is empty in a child namespace.
func warnOfApprover(call *engine.Call, name string) error {
	orders, err := cutoff.Load(state.Whole(call.Tx).View.Begin(false))
	if slices.ContainsFunc(orders.Settings.GetApprovers(), func(a *conclavev1.BreakGlassSettings_Approver) bool { return a.Name == name }) {
		call.Warn("%s is a break-glass approver, but a new certificate cannot approve; after the acceptance, run 'conclave breakglass setup --approvers NAMES' again", name)
	}
	return err
}

// revokeEarlier leaves a person only the newest invitation.
func revokeEarlier(call *engine.Call, invitee *conclavev1.Invitee) error {
	tx := state.Whole(call.Tx)
	for path, x := range tx.View.Scan(TokensPrefix, "") {
		if TokenIndexOf(x).Invitee != invitee.EntityId || !access.Lives(x, call.Now) {
			continue
		}
		t, err := state.Read(tx, path, new(conclavev1.EnrollmentToken))
		if err != nil {
			return err
		}
		if t.Invitee.Operator && !invitee.ByFullAccess {
			return errOperator
		}
		deleteToken(call, t.Id)
	}
	return nil
}

func deleteToken(call *engine.Call, id string) {
	state.Whole(call.Tx).Delete(TokensPrefix + id)
	call.RepeatAs(engine.Delete, "/sys/enrollment/tokens/"+id)
}

func (s *Store) noteInvitation(call *engine.Call, operation string, a *account, invitee *conclavev1.Invitee) {
	what := "invited " + a.String()
	if operation == "accept" {
		what = "accepted the invitation of " + a.String()
	}
	if invitee.Operator {
		what += " as an operator with full access"
	}
	if invitee.Replace {
		what += ", which resets the password and the second factor"
	}
	call.DescribeChange("%s", what)
	call.Audit("invitee", a.String())
	call.Audit("invitee_entity_id", invitee.EntityId)
	call.Audit("operator", strconv.FormatBool(invitee.Operator))
	call.Audit("replace", strconv.FormatBool(invitee.Replace))
	countAfterCommit(call, s.invitations, operation)
}

func isOperator(c *conclavev1.Certificate) bool { return c.Role == conclavev1.Role_ROLE_OPERATOR }

// hasID reports whether an ID is the entity's, or was before a merge. The entity may be nil.
func hasID(e *identity.Entity, id string) bool {
	return e != nil && (e.ID == id || slices.Contains(e.Merged, id))
}
