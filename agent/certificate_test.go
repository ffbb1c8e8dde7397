//go:build linux

package agent

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/krl"
	"github.com/conclave-secrets/conclave/internal/sshkey"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func TestCertificatesWithACluster(t *testing.T) {
	t.Parallel()
	s := &shop{config: clienttest.Start(t, 1).Config}
	s.operator = clienttest.Connect(t, s.config)
	for name, test := range map[string]func(*testing.T){"SSH certificates": s.sshCertificates, "trust": s.trust} {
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

// awaitReplaced waits until a file has had two contents, and returns the directory with the second.
func (s *served) awaitReplaced(name string) (dir string) {
	s.Helper()
	first := absent
	testwait.Eventually(s.T, func() error {
		data, err := filepath.EvalSymlinks(filepath.Join(s.Directory, "..data"))
		dir = filepath.Base(data)
		text := s.read(filepath.Join(dir, name))
		if first == absent {
			first = text
		}
		if err != nil || text == first || text == absent {
			return errors.New(name + " was not replaced")
		}
		return nil
	})
	return dir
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
