package reach

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/lifecycle/app"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
	"github.com/conclave-secrets/conclave/lifecycle/person"
)

// Kind is a kind of credential.
type Kind string

// The kinds. An invitation is an enrollment token with an Invitee.
const (
	Token           Kind = "token"
	Certificate     Kind = "certificate"
	EnrollmentToken Kind = "enrollment-token"
)

// Credential is a stored record that lets its holder in.
type Credential struct {
	Kind     Kind
	Relation Relation
	// ID is the accessor, serial number or ID that revokes it.
	ID, Name, Record string
	// Holder is the ID of an entity, or empty.
	Holder string
	// Lineage is all that it derives from. Creators are those of them who have seen it.
	Lineage, Creators []string
	Policies          []string
	// Inline is the policy of a certificate with grants, or nil.
	Inline        *policy.Policy
	HasFullAccess bool
	// App is OWNER/NAME/ENVIRONMENT, followed by the identity for a server. Host is the server's.
	App, Host  string
	IsEnrolled bool
	// CreatedBy is the display name of the creator of an enrollment token.
	CreatedBy string
	Invitee   *conclavev1.Invitee
	// Revocation is the command that revokes it.
	Revocation string
}

// supplier describes the records with a prefix. records.tsv says for every other kind of record why
// it has none.
type supplier struct {
	kind     Kind
	prefix   string
	describe func(tx *state.Tx, c *Credential, x *engine.Index) error
}

var suppliers = []supplier{
	{Token, token.Prefix, describeToken},
	{Certificate, access.CertificatesPrefix, describeCertificate},
	{EnrollmentToken, enrollment.TokensPrefix, describeEnrollmentToken},
}

func describeToken(tx *state.Tx, c *Credential, x *engine.Index) error {
	t, err := state.Read(tx, c.Record, new(peerv1.TokenRecord))
	if err != nil {
		return err
	}
	c.Name, c.Holder, c.Policies, c.HasFullAccess = t.DisplayName, t.EntityId, t.Policies, slices.Contains(t.Policies, access.Root)
	c.Lineage = t.Creators
	if !t.Person { // the lineage of a login names who invited the person
		c.Creators = t.Creators
	}
	c.Revocation = "conclave token revoke " + c.ID
	if c.App = app.TokenOwner(tx.View, token.IndexOf(x).Origin); c.App != "" {
		c.Revocation = advice.ForApp(c.App).Command("env token revoke %s", c.ID)
	}
	return nil
}

func describeCertificate(tx *state.Tx, c *Credential, _ *engine.Index) error {
	stored, err := state.Read(tx, c.Record, new(conclavev1.Certificate))
	if err != nil {
		return err
	}
	c.ID, c.Name, c.Holder, c.Creators = stored.Serial, stored.Name, stored.EntityId, stored.Creators
	c.Policies, c.HasFullAccess, c.App, c.Host = stored.Policies, person.HasFullAccess(stored), stored.App, stored.Host
	c.Lineage, c.Revocation = stored.Creators, "conclave operator cert revoke "+c.ID
	c.IsEnrolled = stored.RenewalTtlSeconds > 0
	c.Inline, err = access.OfGrants(stored.Grants)
	return err
}

func describeEnrollmentToken(tx *state.Tx, c *Credential, x *engine.Index) error {
	t, err := state.Read(tx, c.Record, new(conclavev1.EnrollmentToken))
	if err != nil {
		return err
	}
	index := enrollment.TokenIndexOf(x)
	c.Lineage = enrollment.LineageOf(t, x)
	c.Name, c.Holder, c.Policies, c.App, c.CreatedBy, c.Invitee = t.Name, index.Invitee, t.Policies, index.App, t.CreatedBy, t.Invitee
	if index.Creator != "" { // 0.3.0 stored only a display name
		c.Creators = []string{index.Creator}
	}
	c.HasFullAccess, c.Revocation = t.Invitee.GetOperator(), "conclave enroll token revoke "+c.ID
	return nil
}
