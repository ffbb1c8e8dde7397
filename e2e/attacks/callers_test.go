//go:build linux

package attacks

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// anonymous are the methods that ask for no identity: their requests prove what they must.
var anonymous = []string{"Sys.Status", "Sys.Unseal", "Sys.Join", "Auth.Login"}

// issue returns a new certificate of the cluster.
func (w *world) issue(in *conclavev1.IssueCertificateRequest) (who identity, serial string) {
	w.t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		w.t.Fatal(err)
	}
	if in.CertificateRequest, err = ca.Request(key); err != nil {
		w.t.Fatal(err)
	}
	r := w.must("Sys.IssueCertificate", in).(*conclavev1.IssueCertificateResponse)
	text, err := ca.EncodeKey(key)
	if err != nil {
		w.t.Fatal(err)
	}
	return identity{certificate: keyPair(w.t, ca.EncodeCertificates(r.Certificate), text.Expose())}, r.Serial
}

// Nobody gets anything by being somebody else: each method refuses each wrong caller, by name, and
// changes nothing.
func TestWrongCallersOfEveryMethod(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	elsewhere := []*conclavev1.Grant{{Path: "other/*", Capabilities: []string{"read", "list", "write", "patch", "delete"}}}
	client, _ := w.issue(&conclavev1.IssueCertificateRequest{Name: "client", Role: conclavev1.Role_ROLE_CLIENT, Grants: elsewhere})
	revoked, serial := w.issue(&conclavev1.IssueCertificateRequest{Name: "gone", Role: conclavev1.Role_ROLE_OPERATOR})
	w.must("Sys.RevokeCertificate", &conclavev1.RevokeCertificateRequest{Serial: serial})
	node := w.member(t, 0)

	for _, caller := range []struct {
		name string
		who  identity
		want string
	}{
		{"nobody", identity{}, "unauthenticated"},
		{"a client without grants", client, "denied"},
		{"a revoked operator", revoked, "unauthenticated"},
		{"a node", identity{certificate: node.certificate}, "denied"},
		{"an invented token", identity{token: "cvt_ABCDEFGHIJKLMNOPQRSTUVWXYZ"}, "unauthenticated"},
		{"half of the root token", identity{token: w.RootToken[:len(w.RootToken)/2]}, "unauthenticated"},
		{"the root token in lower case", identity{token: "CVT_" + w.RootToken[4:]}, "unauthenticated"},
		{"a wrong token with a good certificate", identity{certificate: w.asOperator(t).certificate, token: "x"}, "unauthenticated"},
	} {
		t.Run(caller.name, func(t *testing.T) {
			conn := connect(t, w.api(0), caller.who)
			for _, m := range api() {
				if slices.Contains(anonymous, short(m)) {
					continue
				}
				var in proto.Message
				if w.changedBy(t, func() { in = requests[short(m)](w) }, func() {
					if got, err := verdict(call(soon(t), conn, m, in)); err != nil || got != caller.want {
						t.Errorf("%s: %s, %v; want %s", short(m), got, err, caller.want)
					}
				}) {
					t.Errorf("%s has changed the state", short(m))
				}
			}
		})
	}
}
