package reach

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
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
	// Revocation is the command that revokes it. Subject.Suspects does not get it.
	Revocation string
}

// supplier describes the records with a prefix. records.tsv says for every other kind of record why
// it has none.
type supplier struct {
	kind   Kind
	prefix string
	// begin prepares a sweep of the records.
	begin func(*state.View) describer
}

type describer func(*Credential, *state.Swept) error

var suppliers = []supplier{
	{Token, token.Prefix, describeTokens},
	{Certificate, access.CertificatesPrefix, describeCertificates},
	{EnrollmentToken, enrollment.TokensPrefix, describeEnrollmentTokens},
}

func describeTokens(v *state.View) describer {
	t := new(peerv1.TokenRecord)
	fields := state.FieldsOf(t, "display_name", "entity_id", "policies", "creators", "person")
	return func(c *Credential, r *state.Swept) error {
		if err := r.Decode(t, fields); err != nil {
			return err
		}
		c.Name, c.Holder, c.Policies, c.HasFullAccess = t.DisplayName, t.EntityId, t.Policies, slices.Contains(t.Policies, access.Root)
		c.Lineage = t.Creators
		if !t.Person { // the lineage of a login names who invited the person
			c.Creators = t.Creators
		}
		c.App = app.TokenOwner(v, token.IndexOf(r.Index).Origin)
		return nil
	}
}

func describeCertificates(*state.View) describer {
	stored := new(conclavev1.Certificate)
	fields := state.FieldsOf(stored, "serial", "name", "role", "entity_id", "creators", "policies", "grants", "app", "host", "renewal_ttl_seconds")
	return func(c *Credential, r *state.Swept) (err error) {
		if err := r.Decode(stored, fields); err != nil {
			return err
		}
		c.ID, c.Name, c.Holder, c.Creators = stored.Serial, stored.Name, stored.EntityId, stored.Creators
		c.Policies, c.HasFullAccess, c.App, c.Host = stored.Policies, person.HasFullAccess(stored), stored.App, stored.Host
		c.Lineage, c.IsEnrolled = stored.Creators, stored.RenewalTtlSeconds > 0
		c.Inline, err = access.OfGrants(stored.Grants)
		return err
	}
}

func describeEnrollmentTokens(v *state.View) describer {
	return func(c *Credential, r *state.Swept) error {
		t, err := state.Read(v.Begin(false), c.Record, new(conclavev1.EnrollmentToken))
		if err != nil {
			return err
		}
		index := enrollment.TokenIndexOf(r.Index)
		c.Lineage = enrollment.LineageOf(t, r.Index)
		c.Name, c.Holder, c.Policies, c.App, c.CreatedBy, c.Invitee = t.Name, index.Invitee, t.Policies, index.App, t.CreatedBy, t.Invitee
		if index.Creator != "" { // 0.3.0 stored only a display name
			c.Creators = []string{index.Creator}
		}
		c.HasFullAccess = t.Invitee.GetOperator()
		return nil
	}
}

func (c *Credential) revocation() string {
	switch {
	case c.Kind == Certificate:
		return advice.Command("operator cert revoke %s", c.ID)
	case c.Kind == EnrollmentToken:
		return advice.Command("enroll token revoke %s", c.ID)
	case c.App != "":
		return advice.ForApp(c.App).Command("env token revoke %s", c.ID)
	}
	return advice.Command("token revoke %s", c.ID)
}
