package scenario

import (
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// RequireApproval requires the approval of the entity "approver" for a path.
func (s *Stage) RequireApproval(path string) {
	s.Helper()
	s.Op(engine.Write, "identity/entity/name/approver", "{}")
	s.Op(engine.Write, "sys/approval-requirements/"+path, `{"approvers": ["approver"]}`)
}

// NewWithPeople returns an unsealed cluster with the auth methods staff, which has user names, and
// robots.
func NewWithPeople(t testing.TB) *Stage {
	s := New(t, coretest.Directory("staff", true), coretest.Directory("robots", false)).Unseal()
	s.Op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
	s.Op(engine.Write, "sys/auth/robots", `{"type": "robots"}`)
	s.Policy("dev", `path "secret/data/dev/*" { capabilities = ["read"] }`)
	s.Policy("ops", `path "secret/data/ops/*" { capabilities = ["read"] }`)
	return s
}

// MethodAccessor returns the accessor of an auth method.
func (s *Stage) MethodAccessor(method string) string {
	return s.Op(engine.Read, "sys/auth/"+method, "").Text("accessor")
}

// GiverRules is the policy of the colleague who may share.
const GiverRules = `
path "secret/data/app/*" { capabilities = ["read"] }
path "sys/sharing/*"     { capabilities = ["update", "delete", "list"] }`

// Colleagues are ann, who may read and share secret/app/*, and bob, who may not.
type Colleagues struct {
	*Stage
	Ann, Bob, AnnEntity, BobEntity string
}

// NewColleagues logs Ann and Bob in to a new cluster.
func NewColleagues(t *testing.T) *Colleagues {
	c := &Colleagues{Stage: NewWithPeople(t)}
	c.Policy("giver", GiverRules)
	for _, path := range []string{"app/db", "app/db/below", "ops/root"} {
		c.Must(engine.Write, "secret/data/"+path, Put(path, "v"))
	}
	c.Ann, c.AnnEntity = c.Login("staff", `{"name": "ann", "policies": ["giver"]}`)
	c.Bob, c.BobEntity = c.Login("staff", `{"name": "bob"}`)
	return c
}

func (c *Colleagues) Share() {
	c.Helper()
	if _, err := c.As(c.Ann, engine.Write, "sys/sharing/secret/app/db", `{"with": "Bob", "ttl": "10m"}`); err != nil {
		c.Fatal(fault.Detail(err))
	}
	if !c.CanRead(c.Bob, "app/db") {
		c.Fatal("the receiver cannot read the secret")
	}
}
