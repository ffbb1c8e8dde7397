//go:build linux

package agent

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/krl"
	"github.com/conclave-secrets/conclave/internal/sshkey"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestCertificatesWithACluster(t *testing.T) {
	t.Parallel()
	s := &shop{config: clienttest.Start(t, 1).Config}
	s.operator = clienttest.Connect(t, s.config)
	for name, test := range map[string]func(*testing.T){
		"SSH certificates": s.sshCertificates, "TLS certificates": s.tlsCertificates, "revocation": s.revokedCertificates, "trust": s.trust,
		"restart without a CA": s.restartWithoutACA,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func (s *shop) mountSSH(t *testing.T, mount string) {
	s.write(t, "sys/mounts/"+mount, map[string]string{"type": "ssh"})
	s.write(t, mount+"/config/ca", map[string]string{"key_type": "ed25519"})
	s.write(t, mount+"/roles/r", map[string]any{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ada", "default_user": "ada", "ttl": "1h"})
}

// awaitReplaced waits until a file has had two contents.
func (s *served) awaitReplaced(name string) {
	s.Helper()
	first := absent
	testwait.Eventually(s.T, func() error {
		text := s.read(name)
		if first == absent {
			first = text
		}
		if text == first || text == absent {
			return errors.New(name + " was not replaced")
		}
		return nil
	})
}

func (s *shop) sshCertificates(t *testing.T) {
	s.mountSSH(t, "users")
	cluster := s.clientWith(t, "users", `path "users/sign/r" { capabilities = ["update"] }`)
	own := sshkey.New().Public()
	a := newServed(t, cluster,
		Output{Name: "id", Path: "users/sign/r", Certificate: true, Parameters: map[string]string{"ttl": "2s"}},
		Output{Name: "own", Path: "users/sign/r", Certificate: true, Parameters: map[string]string{"public_key": own}},
		// A write without a lease was never repeated, so its certificate expired.
		templated("templated", `{{ with secret "users/sign/r" "ttl=2s" "public_key=`+strings.TrimSpace(own)+`" }}{{ .Data.signed_key }}{{ end }}`),
	).start()
	a.awaitReplaced("templated")
	a.awaitReplaced("id")
	a.stop()
	key, err := ssh.ParsePrivateKey([]byte(a.read("id")))
	if err != nil {
		t.Fatal(err)
	}
	if cert, err := sshkey.ParseCertificate(a.read("id-cert.pub")); err != nil || !bytes.Equal(cert.Key.Marshal(), key.PublicKey().Marshal()) {
		t.Errorf("the certificate is not for the key: %v", err)
	}
	if cert, err := sshkey.ParseCertificate(a.read("own-cert.pub")); err != nil || string(ssh.MarshalAuthorizedKey(cert.Key)) != own || a.read("own") != absent {
		t.Errorf("the certificate is not for the given key, or there is a private key: %v", err)
	}

	// The agent must not write to a secret that only looks like such a path.
	wrong := newServed(t, s.operator, Output{Name: "id", Path: "secret/sign/r", Certificate: true})
	wrong.start().awaitState(false, "does not issue certificates")
}

func (s *shop) mountPKI(t *testing.T, mount string) {
	s.write(t, "sys/mounts/"+mount, map[string]string{"type": "pki"})
	s.write(t, mount+"/issuers/generate/root/internal", map[string]string{"common_name": "root", "key_type": "ec"})
	s.write(t, mount+"/roles/r", map[string]any{"allow_any_name": true, "key_type": "ec", "ttl": "1h"})
}

func (s *shop) tlsCertificates(t *testing.T) {
	s.mountPKI(t, "tls")
	s.write(t, "tls/roles/leased", map[string]any{"allow_any_name": true, "key_type": "ec", "generate_lease": true})
	cluster := s.clientWith(t, "tls", `path "tls/issue/*" { capabilities = ["update"] }`)
	short := map[string]string{"common_name": "web.example", "ttl": "3s"}
	a := newServed(t, cluster,
		Output{Name: "web", Path: "tls/issue/r", Certificate: true, Parameters: short},
		Output{Name: "leased", Path: "tls/issue/leased", Certificate: true, Parameters: short},
		templated("bundle", `{{ with pkiCert "tls/issue/r" "common_name=other.example" "ttl=3s" }}{{ .Data.Key }}{{ .Cert }}{{ .CA }}{{ end }}`),
		templated("der", `{{ with secret "tls/issue/r" "common_name=der.example" "ttl=3s" "format=der" }}{{ .Data.certificate }}{{ end }}`),
	).start()
	for _, name := range []string{"web.key", "leased.key", "bundle", "der"} {
		a.awaitReplaced(name)
	}
	a.stop()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(a.read("web-ca.crt")))
	for files, length := range map[[2]string]int{{"web.crt", "web.key"}: 1, {"web.pem", "web.pem"}: 1, {"bundle", "bundle"}: 2} {
		pair, err := tls.X509KeyPair([]byte(a.read(files[0])), []byte(a.read(files[1])))
		if err == nil {
			_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: pair.Leaf.NotAfter})
		}
		if err != nil || len(pair.Certificate) != length {
			t.Errorf("%s has %d certificates: %v", files, len(pair.Certificate), err)
		}
	}

	der := newServed(t, cluster, Output{Name: "web", Path: "tls/issue/r", Certificate: true, Parameters: map[string]string{"common_name": "a.example", "format": "der"}})
	der.start().awaitState(false, "no certificate in PEM")
}

func (s *shop) revokedCertificates(t *testing.T) {
	s.mountPKI(t, "revoked-tls")
	s.mountPKI(t, "revoked-ca")
	s.mountSSH(t, "revoked-ssh")
	for mount, input := range map[string]map[string]string{"revoked-ca": {"common_name": "a.example"}, "revoked-tls": {"common_name": "a.example"}, "revoked-ssh": {"key_type": "ed25519"}} {
		response, err := s.operator.Call(t.Context(), "write", mount+"/issue/r", input)
		if err != nil {
			t.Fatal(err)
		}
		c, err := parseIssued(response, nil)
		if err != nil {
			t.Fatal(err)
		}
		if mount == "revoked-ca" {
			s.write(t, mount+"/issuer/default/revoke", map[string]string{})
		} else {
			s.write(t, mount+"/revoke", map[string]string{"serial_number": c.serial})
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		f := &follower{feed: &feed{cluster: s.operator}}
		if why := f.outlast(ctx, c, mount+"/cert/"+c.serial, time.Millisecond); why != "was revoked" {
			t.Errorf("the certificate of %s %s", mount, why)
		}
		cancel()
	}
}

func (s *shop) trust(t *testing.T) {
	s.mountSSH(t, "hosts")
	anonymous := clienttest.Connect(t, client.Config{Addresses: s.config.Addresses, CA: s.config.CA})
	a := newServed(t, anonymous, Output{Name: "ca", Trust: []string{"hosts/public_keys"}}, Output{Name: "krl", Trust: []string{"hosts/krl"}})
	revoke := func(serial string, want ...uint64) {
		t.Helper()
		s.write(t, "hosts/revoke", map[string]any{"serial_number": serial, "unstored": true})
		testwait.Eventually(t, func() error {
			if list, err := krl.Parse([]byte(a.read("krl"))); err != nil || !slices.Equal(list.Serials, want) {
				return fmt.Errorf("the KRL has %v: %v", list.Serials, err)
			}
			return nil
		})
	}
	a.start().awaitState(true, "")
	s.write(t, "hosts/issuers/import", map[string]string{"key_type": "ed25519"})
	revoke("5", 5)
	testwait.Eventually(t, func() error {
		if n := strings.Count(a.read("ca"), "ssh-ed25519"); n != 2 {
			return fmt.Errorf("%d CAs are trusted", n)
		}
		return nil
	})

	// The files stay without their mount, and an empty list does not replace them after a restart.
	list, keys := a.read("krl"), a.read("ca")
	if _, err := s.operator.Call(t.Context(), "delete", "sys/mounts/hosts", nil); err != nil {
		t.Fatal(err)
	}
	a.awaitState(false, "hosts/krl: the path does not exist")
	a.await("krl", list, "ca", keys)
	a.stop()
	s.mountSSH(t, "hosts")
	a.start().awaitState(true, "")
	if a.read("krl") != list || a.read("ca") == keys {
		t.Error("an older list has replaced the KRL, or the CAs are out of date")
	}
}

// A host that was down while its only CA was revoked waited for a CA list, and never got the KRL.
func (s *shop) restartWithoutACA(t *testing.T) {
	s.mountSSH(t, "exposed")
	a := newServed(t, s.operator, Output{Name: "ca", Trust: []string{"exposed/public_keys"}}, Output{Name: "krl", Trust: []string{"exposed/krl"}})
	awaitKRL := func(keys, serials int) {
		t.Helper()
		testwait.Eventually(t, func() error {
			if list, err := krl.Parse([]byte(a.read("krl"))); err != nil || len(list.Keys) != keys || len(list.Serials) != serials {
				return fmt.Errorf("the KRL has %d keys and %d serials: %v", len(list.Keys), len(list.Serials), err)
			}
			return nil
		})
	}
	a.TrustInterval = time.Second
	a.start().awaitState(true, "")
	a.stop()
	first := a.read("ca")
	s.write(t, "exposed/issuer/default/revoke", map[string]string{})
	a.start()
	awaitKRL(1, 0)
	a.awaitState(true, "no valid issuer")
	s.write(t, "exposed/revoke", map[string]any{"serial_number": "5", "unstored": true})
	awaitKRL(1, 1)
	a.await("ca", first)

	s.write(t, "exposed/issuers/import", map[string]string{"key_type": "ed25519"})
	a.awaitState(true, "")
	if next := a.read("ca"); next == first || !isKeyList(next) {
		t.Errorf("the trusted CAs are %q", next)
	}
}
