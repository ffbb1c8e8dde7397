package core_test

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func (r *response) wrapped(token, path string) string {
	r.Helper()
	request := r.by(token).request(engine.Read, "secret/data/"+path, new(conclavev1.GetRequest))
	request.WrapTTL = time.Hour
	out, err := r.do(request)
	if err != nil {
		r.Fatal(err)
	}
	return out.(*conclavev1.WrapInfo).Token
}

// They are opened without an identity, so the rule for callers does not reach them.
func TestWrappedAnswersAreCutOff(t *testing.T) {
	t.Parallel()
	for action, end := range map[string]fault.Kind{order.Revoke: fault.NotFound, order.Disable: fault.Denied} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			r := setUpResponse(t)
			x := r.named("x", "ci")
			refused := func(wrapped string, want fault.Kind) {
				t.Helper()
				if _, err := r.unwrap(wrapped); !fault.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}
			early, said := r.wrapped(x.Token, "ci/prod"), r.propose(statement("token="+x.Accessor, action))
			late := r.wrapped(x.Token, "ci/prod")
			r.alice.approve(said)
			r.bob.approve(said)
			refused(early, fault.Denied)
			refused(late, fault.Unavailable)
			r.finish(said)
			refused(early, end)
			refused(late, end)
		})
	}
}

// A child shares the budget of its parent, which was taken for its identity.
func TestAnOrderForAChildSparesItsParent(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	parent := r.named("parent", "ci", "web").Token
	child := r.by(parent).token(&conclavev1.CreateTokenRequest{DisplayName: "child", Policies: []string{"web"}})
	r.served(parent, "ci/prod")
	r.core.HandOverReaders(t.Context())
	r.wrapped(child.Token, "web/prod")
	kept := r.wrapped(parent, "ci/prod")
	if got := r.finish(r.give(statement("environment=prod token="+child.Accessor, order.Revoke, order.Rotate))); got != "child:done secret/web/prod:manual wrapped-answer:done" {
		t.Error(got)
	}
	if _, err := r.unwrap(kept); err != nil {
		t.Error(err)
	}
}

// Deleted secrets were not listed, and those without a class counted as rotatable.
func TestSecretsThatNoRotatorFitsAreListed(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.op(engine.Delete, "secret/data/ci/prod", "")
		r.must(engine.Write, "secret/data/ci/plain", put("ci/plain", "v"))
		if got := r.finish(r.give(statement("path=secret/ci", order.Rotate))); got != "secret/ci/dev:done secret/ci/plain:manual secret/ci/prod:manual" {
			t.Error(got)
		}
	})
}

// The search after the commit decided what had matched at the commit.
func TestWhatWasCutOffIsNotLetGo(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t, coretest.Directory("dir", false))
	tokens := r.populate()
	said := r.give(statement("group=ci", order.Revoke))
	r.op(engine.Delete, "identity/group/name/ci", "")
	if r.finish(said); r.refused(tokens) != "ann batch child" {
		t.Errorf("refused: %q", r.refused(tokens))
	}
}

// Readers were known by the serial numbers of the certificates that still counted.
func TestWhatARevokedCertificateHasReadIsRotated(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.issueTo("dave").op(engine.Read, "secret/data/ci/prod", "")
		r.core.HandOverReaders(t.Context())
		r.finish(r.give(statement("certificate=dave", order.Revoke)))
		if got := r.finish(r.give(statement("certificate=dave", order.Rotate))); got != "secret/ci/prod:done" {
			t.Error(got)
		}
	})
}

// That route makes no token, and so nobody asked who calls.
func TestADisabledUserKeepsTheirPassword(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t, userpass.WeakEngine())
	r.op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	r.op(engine.Write, "auth/userpass/users/ann", `{"password": "correct horse battery"}`)
	r.op(engine.Write, "auth/userpass/login/ann", `{"password": "correct horse battery"}`)
	for selector, action := range map[string]string{"alias=ann": order.Disable, "mount=auth/userpass": order.Disable, "all": order.ReadOnly} {
		said := r.give(statement(selector, action))
		if _, err := r.as("", engine.Write, "auth/userpass/password/Ann", `{}`); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", selector, err)
		}
		r.undo(said)
	}
}

// Its tokens stayed planned, and so the order refused logins for ever.
func TestANamespaceIsSealedDuringAnOrder(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	team := r.tenant("team")
	x := team.token(&conclavev1.CreateTokenRequest{DisplayName: "x", Policies: []string{"default"}, NoParent: true})
	shares := r.shares("team")
	said := r.give(statement("namespace=team", order.Revoke))
	r.seal("team")
	if got := r.finish(said); got != "x:failed" {
		t.Error(got)
	}
	for _, share := range shares[:2] {
		if _, err := r.share("team", share); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := team.by(x.Token).lookup(); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the token after the unseal: %v", err)
	}
	r.op(engine.Write, ordersPath+"/"+said.Id+"/resume", "")
	if got := r.finish(said); got != "x:done" {
		t.Error(got)
	}
}
