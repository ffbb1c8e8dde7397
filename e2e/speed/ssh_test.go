//go:build accept && linux

package speed

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sshkey"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// signingSSH mounts the engine, and returns a system whose token can also sign, with the requests
// for a role that stores certificates and for one that has the given fields.
func signingSSH(s system, root, fields string) (_ *system, stored, other request) {
	s.token = root
	s.must("POST", "sys/mounts/ssh", `{"type": "ssh"}`)
	s.must("POST", "ssh/config/ca", `{"key_type": "ed25519"}`)
	const role = `{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ada", "default_user": "ada", "ttl": "1h"%s}`
	s.must("POST", "ssh/roles/stored", role, "")
	s.must("POST", "ssh/roles/other", role, fields)
	s.must("PUT", "sys/policies/acl/ssh", `{"policy": %q}`, `path "ssh/sign/*" { capabilities = ["update"] }`)
	s.token = s.must("POST", "auth/token/create", `{"policies": ["app", "ssh"], "ttl": "2h"}`).Auth.ClientToken
	body := fmt.Appendf(nil, `{"public_key":%q}`, sshkey.New().Public())
	return &s, request{"POST", "ssh/sign/stored", body}, request{"POST", "ssh/sign/other", body}
}

// bareSSHSignature returns the median CPU time of signing a certificate with Ed25519, in
// microseconds.
func bareSSHSignature(t *testing.T) float64 {
	const signatures = 2000
	signer, err := ssh.NewSignerFromKey(sshkey.New().Private)
	if err != nil {
		t.Fatal(err)
	}
	used := func() float64 {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return float64(u.Utime.Nano()+u.Stime.Nano()) / 1000
	}
	var rounds []float64
	for range 5 {
		before := used()
		for range signatures {
			cert := ssh.Certificate{Key: signer.PublicKey(), CertType: ssh.UserCert, ValidPrincipals: []string{"ada"}}
			if err := cert.SignCert(rand.Reader, signer); err != nil {
				t.Fatal(err)
			}
		}
		rounds = append(rounds, (used()-before)/signatures)
	}
	slices.Sort(rounds)
	return rounds[2]
}

func TestCostOfAnSSHSignature(t *testing.T) {
	testsize.Bench(t)
	bare := bareSSHSignature(t)
	v := harness.StartVault(t, 3)
	vault := &system{t: t, pids: v.PIDs, web: harness.HTTPS(t, v.CA), urls: []string{v.Address}, token: v.Token}
	vault.must("PUT", "sys/audit/file", `{"type": "file", "options": {"file_path": %q}}`, filepath.Join(v.Dir, "audit.log"))
	vault, vaults, _ := signingSSH(*vault, v.Token, "")
	c := startCluster(t, harness.Options{})
	ours, stored, unstored := signingSSH(*conclave(t, c, c.Leader()), c.RootToken, `, "no_store": true`)

	index := func() uint64 {
		status, err := c.Client(c.Leader()).Sys().Status(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		return status.GetRevision().GetIndex()
	}
	const probes = 1000
	before := index()
	for range probes {
		ours.must(unstored.method, unstored.path, "%s", unstored.body)
	}
	entries := index() - before

	m := inTurns(t, 5, 1500*time.Millisecond, ours.way(ours.read, mostClients), ours.way(unstored, mostClients),
		ours.way(ours.write, mostClients), ours.way(stored, mostClients), vault.way(vaults, mostClients))
	read, withoutStore, write, withStore, theirs := m[0].CPU, m[1].CPU, m[2].CPU, m[3].CPU, m[4].CPU
	profile(t, c, "ssh-unstored", ours.way(unstored, mostClients))
	harness.Figure(t, "Ed25519 over HTTP, 64 clients at the leaders of two clusters of three nodes with audit logs; medians of 5 turns of 1.5 s",
		fmt.Sprintf("no_store <= read + 1.5 x bare = %.0f us and <= Vault / 5 = %.0f us, no Raft entry; stored <= write + 1.5 x bare = %.0f us", read+1.5*bare, theirs/5, write+1.5*bare),
		"server CPU of an SSH signature: no_store %.0f us, stored %.0f us, Vault %.0f us; KV read %.0f us, KV write %.0f us, bare %.0f us; %d Raft entries during %d no_store signatures",
		withoutStore, withStore, theirs, read, write, bare, entries, probes)
}
