//go:build linux

package clienttest_test

import (
	"context"
	"iter"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// issue returns a new certificate for a program with a policy, and what revokes it.
func issue(t *testing.T, operator *client.Client, policy string) (certificate, key []byte, revoke func()) {
	t.Helper()
	k, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request, err := ca.Request(k)
	if err != nil {
		t.Fatal(err)
	}
	r, err := operator.Sys().IssueCertificate(t.Context(), &conclavev1.IssueCertificateRequest{
		Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: request, Policies: []string{policy},
	})
	if err != nil {
		t.Fatal(err)
	}
	text, err := ca.EncodeKey(k)
	if err != nil {
		t.Fatal(err)
	}
	return ca.EncodeCertificates(r.Certificate), text.Expose(), func() { call(t, operator, "delete", "sys/certificates/"+r.Serial, nil) }
}

// A node ends a watch when the identity that it began with ends. The program has a new one by then,
// with which its other calls go on.
func TestWatchGoesOnWithARenewedIdentity(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	operator := clienttest.Connect(t, cluster.Config)
	call(t, operator, "write", "sys/policies/acl/app", fields{"policy": `path "secret/*" { capabilities = ["read", "list"] }`})
	unknown := cluster.Config
	unknown.Certificate, unknown.Key = nil, nil

	renewals := map[string]func(t *testing.T) (c *client.Client, renew func()){
		"certificate": func(t *testing.T) (*client.Client, func()) {
			certificate, key, revoke := issue(t, operator, "app")
			var shown atomic.Pointer[[2][]byte]
			shown.Store(&[2][]byte{certificate, key})
			config := unknown
			config.Identity = func() ([]byte, []byte, error) { s := shown.Load(); return s[0], s[1], nil }
			return clienttest.Connect(t, config), func() {
				certificate, key, _ := issue(t, operator, "app")
				shown.Store(&[2][]byte{certificate, key})
				revoke()
			}
		},
		"login": func(t *testing.T) (*client.Client, func()) {
			call(t, operator, "write", "sys/auth/approle", fields{"type": "approle"})
			proof := fields{"role_id": "app", "secret_id": "violet sofa in the rain"}
			call(t, operator, "write", "auth/approle/role/app", fields{"role_id": proof["role_id"], "token_policies": "app"})
			call(t, operator, "write", "auth/approle/role/app/custom-secret-id", fields{"secret_id": proof["secret_id"]})
			c := clienttest.Connect(t, unknown)
			enter := func() (accessor string) {
				if err := c.Login(t.Context(), "auth/approle/login", proof); err != nil {
					t.Fatal(err)
				}
				return answer[struct{ Accessor string }](t, c, "read", "auth/token/lookup-self", nil).Accessor
			}
			first := enter()
			return c, func() {
				enter()
				call(t, operator, "write", "auth/token/revoke-accessor", fields{"accessor": first})
			}
		},
		"proof": func(t *testing.T) (*client.Client, func()) {
			idp := testidp.New(t)
			call(t, operator, "write", "sys/auth/jwt", fields{"type": "jwt"})
			call(t, operator, "write", "auth/jwt/config", fields{"jwks_url": idp.URL + "/keys", "bound_issuer": idp.URL, "allow_loopback": true})
			var pod atomic.Value
			accept := func(uid string) {
				pod.Store(uid)
				call(t, operator, "write", "auth/jwt/role/app", fields{
					"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "token_policies": "app", "bound_claims": fields{"pod": uid},
				})
			}
			accept("1")
			config := unknown
			config.Method, config.Role = "auth/jwt", "app"
			config.Proof = func() (string, error) {
				return idp.Sign(fields{"sub": "billing", "aud": []string{"conclave"}, "pod": pod.Load()}), nil
			}
			return clienttest.Connect(t, config), func() { accept("2") }
		},
	}
	for name, identity := range renewals {
		t.Run(name, func(t *testing.T) {
			c, renew := identity(t)
			write := func(version uint32) {
				if v, err := operator.KV("").Put(t.Context(), name, client.Bytes([]byte("x"))); err != nil || v.Number != version {
					t.Fatalf("version %d: %v, %v", version, v, err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			next, stop := iter.Pull2(c.KV("").Watch(ctx, name, client.WatchOptions{Existing: true}))
			defer stop()
			for _, want := range []client.EventKind{client.Listing, client.Listed} {
				if e, err, _ := next(); err != nil || e.Kind != want {
					t.Fatalf("the watch begins with %v, %v", e.Kind, err)
				}
			}
			write(1)
			if e, err, _ := next(); err != nil || e.Version != 1 {
				t.Fatalf("before the renewal: %v, %v", e, err)
			}
			renew()
			for version := range uint32(3) {
				write(version + 2)
			}
			for version := range uint32(3) {
				if e, err, _ := next(); err != nil || e.Version != version+2 {
					t.Fatalf("after the renewal: %v, %v; want version %d", e, err, version+2)
				}
			}
		})
	}
}

// A version can be deleted by its time alone, without a write that a watch could see. And what was
// deleted before a watch begins is no longer there, though it still has a name.
func TestWatchTellsOfEachDeletion(t *testing.T) {
	t.Parallel()
	kv := clienttest.New(t).KV("")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := kv.Put(t.Context(), "app/deleted", client.Bytes([]byte("x")))
	must(err)
	must(kv.Delete(t.Context(), "app/deleted"))
	must(kv.SetMetadata(t.Context(), "app/short", client.SetDeleteVersionAfter(time.Second)))
	for e, err := range kv.List(t.Context(), "app") {
		if must(err); e.Deleted != (e.Name == "deleted") {
			t.Errorf("the listing has %+v", e)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	changes := 0
	for e, err := range kv.Watch(ctx, "app", client.WatchOptions{Folder: true, Existing: true}) {
		switch must(err); {
		case e.Kind == client.Existing && e.Deleted != (e.Path == "app/deleted"):
			t.Errorf("the watch begins with %+v", e)
		case e.Kind == client.Listed:
			_, err := kv.Put(t.Context(), "app/short", client.Bytes([]byte("x")))
			must(err)
		case e.Kind != client.Changed:
		case e.Path != "app/short" || e.Version != 1 || e.Deleted != (changes > 0):
			t.Fatalf("change %d is %+v", changes, e)
		case changes == 1: // what follows does not bring it back
			must(kv.SetMetadata(t.Context(), "app/short", client.SetOwner("ann")))
			changes++
		case changes == 2:
			return
		default:
			changes++
		}
	}
}
