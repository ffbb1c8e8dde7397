package scenario

import (
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// Workload is a stage with a secret, and with methods that take callers without a token.
type Workload struct {
	*Stage
	CA  *testca.Pair
	IDP *testidp.Provider
}

// NewWorkload returns an unsealed cluster whose role "app" admits certificates and JWTs.
func NewWorkload(t testing.TB, engines ...engine.Engine) *Workload {
	w := &Workload{New(t, engines...).Unseal(), testca.New(t, "ca"), testidp.New(t)}
	w.Must(engine.Write, "secret/data/app/db", Put("app/db", "v"))
	w.Must(engine.Write, "sys/policies/acl/app", &conclavev1.WritePolicyRequest{Policy: `path "secret/data/app/*" { capabilities = ["create", "read", "update"] }`})
	for _, kind := range []string{"cert", "jwt"} {
		w.Must(engine.Write, "sys/auth/"+kind, &conclavev1.EnableAuthMethodRequest{Type: kind})
	}
	w.Must(engine.Write, "auth/cert/certs/app", &conclavev1.CertRole{Certificate: w.CA.PEM(), TokenPolicies: []string{"app"}})
	w.Must(engine.Write, "auth/jwt/config", &conclavev1.JWTConfig{JwksUrl: w.IDP.URL + "/keys", AllowLoopback: true, DefaultRole: "app"})
	w.Must(engine.Write, "auth/jwt/role/app", &conclavev1.JWTRole{
		RoleType: "jwt", UserClaim: "sub", BoundAudiences: []string{"conclave"}, TokenPolicies: []string{"app"},
	})
	return w
}

// InlineCaller builds requests without a token.
type InlineCaller func(verb engine.Verb, path string, in proto.Message) *core.Request

func (w *Workload) Callers() map[string]InlineCaller {
	svid, token := w.CA.SPIFFE("spiffe://a.example/app").Certificate, w.IDP.Sign(map[string]any{"sub": "app", "aud": "conclave"})
	request := func(verb engine.Verb, path string, in proto.Message) *core.Request {
		return &core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Ops: []core.Op{{Verb: verb, Path: path, Input: in}}}
	}
	return map[string]InlineCaller{
		"cert": func(verb engine.Verb, path string, in proto.Message) *core.Request {
			r := request(verb, path, in)
			r.Certificate = svid
			return r
		},
		"jwt": func(verb engine.Verb, path string, in proto.Message) *core.Request {
			r := request(verb, path, in)
			r.Method, r.Token = "auth/jwt", token
			return r
		},
	}
}

func (w *Workload) Expect(kind fault.Kind, r *core.Request, when string) {
	w.Helper()
	if _, err := w.Do(r); kind == 0 && err != nil || kind != 0 && !fault.Is(err, kind) {
		w.Errorf("%s: %v, want %v", when, fault.Detail(err), kind)
	}
}
