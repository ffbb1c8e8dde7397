package govern_test

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// They are opened without an identity, so the rule for callers does not reach them.
func TestWrappedAnswersAreCutOff(t *testing.T) {
	t.Parallel()
	for action, end := range map[string]fault.Kind{order.Revoke: fault.NotFound, order.Disable: fault.Denied} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			r := scenario.NewIncident(t)
			x := r.NamedToken("x", "ci")
			refused := func(wrapped string, want fault.Kind) {
				t.Helper()
				if _, err := r.Unwrap(wrapped); !fault.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}
			early, said := r.Wrapped(x.Token, "ci/prod"), r.Propose(scenario.Statement("token="+x.Accessor, action))
			late := r.Wrapped(x.Token, "ci/prod")
			r.Alice.Approve(said)
			r.Bob.Approve(said)
			refused(early, fault.Denied)
			refused(late, fault.Unavailable)
			r.Finish(said)
			refused(early, end)
			refused(late, end)
		})
	}
}

// A child shares the budget of its parent, which was taken for its identity.
func TestAnOrderForAChildSparesItsParent(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	parent := r.NamedToken("parent", "ci", "web").Token
	child := r.By(parent).Token(&conclavev1.CreateTokenRequest{DisplayName: "child", Policies: []string{"web"}})
	r.Served(parent, "ci/prod")
	r.Services.Readers.HandOver(t.Context())
	r.Wrapped(child.Token, "web/prod")
	kept := r.Wrapped(parent, "ci/prod")
	if got := r.Finish(r.Activate(scenario.Statement("environment=prod token="+child.Accessor, order.Revoke, order.Rotate))); got != "child:done secret/web/prod:manual wrapped-answer:done" {
		t.Error(got)
	}
	if _, err := r.Unwrap(kept); err != nil {
		t.Error(err)
	}
}

// Deleted secrets were not listed, and those without a class counted as rotatable.
func TestSecretsThatNoRotatorFitsAreListed(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Op(engine.Delete, "secret/data/ci/prod", "")
		r.Must(engine.Write, "secret/data/ci/plain", scenario.Put("ci/plain", "v"))
		if got := r.Finish(r.Activate(scenario.Statement("path=secret/ci", order.Rotate))); got != "secret/ci/dev:done secret/ci/plain:manual secret/ci/prod:manual" {
			t.Error(got)
		}
	})
}

// The search after the commit decided what had matched at the commit.
func TestWhatWasCutOffIsNotLetGo(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t, coretest.Directory("dir", false))
	tokens := populate(r)
	said := r.Activate(scenario.Statement("group=ci", order.Revoke))
	r.Op(engine.Delete, "identity/group/name/ci", "")
	if r.Finish(said); refused(r, tokens) != "ann batch child" {
		t.Errorf("refused: %q", refused(r, tokens))
	}
}

// Readers were known by the serial numbers of the certificates that still counted.
func TestWhatARevokedCertificateHasReadIsRotated(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.IssueTo("dave").Op(engine.Read, "secret/data/ci/prod", "")
		r.Services.Readers.HandOver(t.Context())
		r.Finish(r.Activate(scenario.Statement("certificate=dave", order.Revoke)))
		if got := r.Finish(r.Activate(scenario.Statement("certificate=dave", order.Rotate))); got != "secret/ci/prod:done" {
			t.Error(got)
		}
	})
}

// That route makes no token, and so nobody asked who calls.
func TestADisabledUserKeepsTheirPassword(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t, userpass.WeakEngine())
	r.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	r.Op(engine.Write, "auth/userpass/users/ann", `{"password": "correct horse battery"}`)
	r.Op(engine.Write, "auth/userpass/login/ann", `{"password": "correct horse battery"}`)
	for selector, action := range map[string]string{"alias=ann": order.Disable, "mount=auth/userpass": order.Disable, "all": order.ReadOnly} {
		said := r.Activate(scenario.Statement(selector, action))
		if _, err := r.As("", engine.Write, "auth/userpass/password/Ann", `{}`); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", selector, err)
		}
		r.Undo(said)
	}
}

// Its tokens stayed planned, and so the order refused logins for ever.
func TestANamespaceIsSealedDuringAnOrder(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	team := r.NewNamespace("team")
	x := team.Token(&conclavev1.CreateTokenRequest{DisplayName: "x", Policies: []string{"default"}, NoParent: true})
	shares := r.NamespaceShares("team")
	said := r.Activate(scenario.Statement("namespace=team", order.Revoke))
	r.SealNamespace("team")
	if got := r.Finish(said); got != "x:failed" {
		t.Error(got)
	}
	for _, share := range shares[:2] {
		if _, err := r.UnsealNamespace("team", share); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := team.By(x.Token).Lookup(); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the token after the unseal: %v", err)
	}
	r.Op(engine.Write, scenario.OrdersPath+"/"+said.Id+"/resume", "")
	if got := r.Finish(said); got != "x:done" {
		t.Error(got)
	}
}

// A set has the generation of its oldest credential, so replacing that one raises the generation
// although a newer leaked credential remains.
func TestOrderWaitsForEveryCredentialOfASet(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Must(engine.Write, "secret/data/ci/env", scenario.Classed("first", conclavev1.Class_CLASS_VARIABLES))
		r.Op(engine.Patch, "secret/data/ci/env", `{"data": {"API_KEY": "added"}}`)
		said := r.Activate(scenario.Statement("path=secret/ci/env", order.Rotate))
		r.Finish(said)
		for _, step := range []struct{ patch, want string }{
			{`{"PORT": "4000"}`, "manual"},
			{`{"password": "second"}`, "manual"},
			{`{"API_KEY": "replaced"}`, "done"},
		} {
			r.Advance(time.Minute)
			r.Op(engine.Patch, "secret/data/ci/env", `{"data": `+step.patch+`}`)
			if got := resume(r, said); got != "secret/ci/env:"+step.want {
				t.Errorf("after %s: %s", step.patch, got)
			}
		}
	})
}
