package govern_test

import (
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// estate is a cluster whose credentials, rotation policies and callers change at random.
type estate struct {
	*scenario.Stage
	random *rand.Rand
	// shares unseal the namespace "team".
	shares  []string
	sealed  bool
	serials map[string][]string
	// applied counts the changes of each kind that the cluster accepted.
	applied map[string]int
}

func newEstate(t *testing.T, seed uint64) *estate {
	s := scenario.New(t, pki.Engine(), ssh.Engine()).Unseal()
	s = s.By(s.Init.RootToken) // it outlives the clock's jumps
	e := &estate{Stage: s, random: rand.New(rand.NewPCG(seed, 0)), serials: map[string][]string{}, applied: map[string]int{}}
	s.MountPKI()
	s.MountTOTP()
	for path, settings := range map[string]string{"ssh": `"ssh"`, "transit": `"transit"`, "secret-old": `"kv-v1"`} {
		s.Write("sys/mounts/"+path, `{"type": %s}`, settings)
	}
	s.Write("ssh/config/ca", `{"key_type": "ed25519"}`)
	s.Write("ssh/roles/web", sshRole, "")
	putMany(s.NewNamespace("team"), "a/", 40, "shop", "dev")
	e.shares = s.NamespaceShares("team")
	for _, directory := range directories { // enough equal rows for summaries
		putMany(s, directory, 70, e.owner(), e.environment())
	}
	return e
}

var directories = []string{"", "a/", "a/b/", "ab/", "b/a/"}

const sshRole = `{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "ttl": "200h", "owner": %q}`

func putMany(s *scenario.Stage, directory string, count int, owner, environment string) {
	r := s.Request(engine.Write, "", nil)
	r.Ops = nil
	for i := range count {
		in := scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD)
		in.Metadata.Owner, in.Metadata.Environment = &owner, &environment
		r.Ops = append(r.Ops, s.Request(engine.Write, fmt.Sprint("secret/data/", directory, "k", i), in).Ops...)
	}
	if _, err := s.Do(r); err != nil {
		s.Fatal(fault.Detail(err))
	}
}

func (e *estate) pick(from ...string) string { return from[e.random.IntN(len(from))] }
func (e *estate) owner() string              { return e.pick("", "shop", "Shop", "bank") }
func (e *estate) environment() string        { return e.pick("", "dev", "prod") }

// name is one of few, so that changes of different kinds meet.
func (e *estate) name() string { return e.pick(directories...) + e.pick("k1", "k50", "New") }

func (e *estate) later() string {
	return e.Node.Now().Add(time.Duration(1+e.random.IntN(900)) * time.Hour).Format(time.RFC3339)
}

type attempt struct {
	kind        string
	verb        engine.Verb
	path, input string
}

func (e *estate) possibleChanges() []attempt {
	write := func(kind, path, format string, args ...any) attempt {
		return attempt{kind, engine.Write, path, fmt.Sprintf(format, args...)}
	}
	name, policy, authority := e.name(), "sys/rotation/policies/"+e.pick("p", "q", "r"), e.pick("pki", "ssh")
	return []attempt{
		write("put", "secret/data/"+name, `{"data": {"password": "%d"}}`, e.random.IntN(3)),
		write("put unversioned", "secret-old/"+name, `{"password": "%d"}`, e.random.IntN(3)),
		write("label", "secret/metadata/"+name, `{"owner": %q, "environment": %q, "sensitivity": "high"}`, e.owner(), e.environment()),
		write("expiry", "secret/metadata/"+name, `{"expires": %q}`, e.later()),
		write("timed deletion", "secret/metadata/"+name, `{"delete_version_after": "100h"}`),
		{"delete", engine.Delete, "secret/data/" + name, ""},
		{"purge", engine.Delete, "secret/metadata/" + name, ""},
		write("mount label", "sys/labels/"+e.pick("secret", "secret-old", "pki"), `{"owner": %q, "environment": %q}`, e.owner(), e.environment()),
		write("policy", policy, `{"path": %q, "owner": %q, "max_age": "%dd"}`,
			e.pick("*", "secret/*", "secret/a/*", "secret/"+name, "transit/*"), e.pick("", "", "shop"), []int{3, 20, 90, 400}[e.random.IntN(4)]),
		{"delete policy", engine.Delete, policy, ""},
		write("pause", "sys/rotation/pause/secret/"+name, `{"paused": true, "reason": "a test", "until": %q}`, e.later()),
		write("compromise", "sys/rotation/rotate/secret/"+name, `{"compromised": true}`),
		write("key", "transit/keys/"+e.pick("a", "b", "c"), `{"auto_rotate_period": %q}`, e.pick("0", "100h")),
		write("pki", "pki/issue/"+e.pick("web", "api"), `{"common_name": "%s.example.com"}`, e.pick("www", "mail")),
		write("ssh", "ssh/issue/web", `{"key_type": "ed25519", "valid_principals": "ada"}`),
		write("revoke", authority+"/revoke", `{"serial_number": %q}`, e.pick(append(e.serials[authority], "")...)),
		write("ssh role", "ssh/roles/web", sshRole, e.owner()),
		{"pki role", engine.Patch, "pki/roles/web", fmt.Sprintf(`{"owner": %q}`, e.owner())},
	}
}

// change tries one. The cluster rejects some, such as the pause of a secret that does not exist.
func (e *estate) change() {
	all := e.possibleChanges()
	a := all[e.random.IntN(len(all))]
	out, err := e.In(e.pick("", "", "", "team")).As("", a.verb, a.path, a.input)
	if fault.Is(err, fault.Internal) {
		e.Fatal(a, fault.Detail(err))
	}
	if err == nil || strings.Contains(err.Error(), "is marked as compromised") {
		e.applied[a.kind]++
		e.serials[a.kind] = append(e.serials[a.kind], out.Text("serial_number"))
	}
	if e.random.IntN(10) == 0 {
		e.Advance(time.Duration(e.random.IntN(150)) * time.Hour)
	}
}

func (e *estate) toggleSeal() {
	if e.sealed = !e.sealed; e.sealed {
		e.SealNamespace("team")
		return
	}
	for _, share := range e.shares[:2] {
		if _, err := e.UnsealNamespace("team", share); err != nil {
			e.Fatal(err)
		}
	}
	for !viewOf(e.Stage).Complete() { // a running node opens a large namespace in pieces
		e.Node.FSM.Continue()
	}
}

// holdRevocations has the effect of a failover that may have lost some.
func (e *estate) holdRevocations() {
	m, _ := e.Services.Mounts.Of(viewOf(e.Stage), "pki/certs")
	e.CommitDirectly(func(tx *state.Tx) error {
		tx.Delete(path.Join("core/revocations", m.Prefix))
		return nil
	})
}

func (e *estate) restore(file []byte) { e.MustRestore(new(snapshot.Request), file) }

// caller returns one with random rules.
func (e *estate) caller() *scenario.Stage {
	rules := e.pick("", "", "", "environment = \"dev\"\n")
	for _, capabilities := range []string{`"read"`, e.pick(`"list"`, `"read", "list"`), e.pick(`"read"`, `"list"`, `"deny"`)} {
		path := e.pick("secret/metadata/", "secret/metadata/", "secret/+/", "team/secret/metadata/") + e.pick("*", "a", "a*", "a/*", "a/b/", "a/k1*", "a/k50", "+", "+/a/*", "a/+")
		rules += fmt.Sprintf("path %q { capabilities = [%s] }\n", path, capabilities)
	}
	e.Policy("mounts", fmt.Sprintf("path %q { capabilities = [%q] }\n", e.pick("*", "pki/*", "ssh/*", "secret-old/a/*", "secret-old", "transit/keys/a"), e.pick("read", "list")))
	e.Policy("caller", rules)
	return e.By(e.Token(&conclavev1.CreateTokenRequest{Policies: []string{"caller", "mounts"}}).Token)
}

func viewOf(s *scenario.Stage) *state.View {
	v, err := s.Services.Host.View()
	if err != nil {
		s.Fatal(err)
	}
	return v
}
