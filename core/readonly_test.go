package core_test

import (
	"context"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// signer is an engine with read-only writes and cached keys.
type signer struct {
	runs, parses int
	key          weak.Pointer[signingKey]
}

type signingKey struct{ secret []byte }

func (g *signer) engine() engine.Engine {
	type nothing = conclavev1.Nothing
	sign := func(_ context.Context, call *engine.Call, _ *nothing) (*conclavev1.Json, error) {
		g.runs++
		key, ok, err := engine.Parsed(call, "keys/"+call.Param("key"), func(r *engine.Record) (*signingKey, error) {
			g.parses++
			return &signingKey{r.Value}, nil
		})
		if ok {
			g.key = weak.Make(key)
		} else {
			call.Tx.Put("keys/"+call.Param("key"), &engine.Record{Value: call.RandomBytes(8)})
		}
		call.Audit("algorithm", call.Param("algorithm"))
		return &conclavev1.Json{Object: []byte("{}")}, err
	}
	anonymous := engine.Handle(engine.Write, "enroll/{key}/{algorithm}", "x", sign).AsReadOnly().Issuing()
	anonymous.Anonymous = true
	return engine.Engine{
		Type: "signer", Summary: "x", Records: engine.Declare(engine.RestoreWithMount, "keys/*"),
		Routes: engine.Settings(impact.Neutral, []engine.Route{
			engine.Handle(engine.Write, "sign/{key}/{algorithm}", "x", sign).AsReadOnly(),
			engine.Handle(engine.Write, "issue/{key}/{algorithm}", "x", sign).AsReadOnly().Issuing(),
			anonymous,
			engine.Handle(engine.Delete, "keys/{key}", "x", func(_ context.Context, call *engine.Call, in *nothing) (*nothing, error) {
				call.Tx.Delete("keys/" + call.Path)
				return in, nil
			}),
		}),
		External: engine.External{Effects: map[string]engine.Effect{}},
	}
}

// mountSigner mounts the engine at signer/, with the key k.
func mountSigner(s *scenario.Stage) *scenario.Stage {
	s.Op(engine.Write, "sys/mounts/signer", `{"type":"signer"}`)
	s.Op(engine.Write, "signer/sign/k/sha2", "")
	return s
}

func TestReadOnlyWriteRunsOnceOnAFollower(t *testing.T) {
	t.Parallel()
	g := new(signer)
	s := mountSigner(scenario.New(t, g.engine()).Unseal())
	mountSigner(s.NewNamespace("team"))
	s.Policy("signs", `path "signer/*" { capabilities = ["update"] }`)
	s.Policy("reads", `path "signer/*" { capabilities = ["read"] }`)
	token := func(policy, uses string) string {
		return s.IssueToken("", "auth/token/create", `{"policies":["`+policy+`"],"num_uses":`+uses+`}`)
	}
	signs, reads, counted := token("signs", "0"), token("reads", "0"), token("signs", "2")
	forwarded := 0
	s.Node.Hung = make(chan struct{})
	s.Node.OnForward = func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		forwarded++
		return nil, fault.New(fault.Precondition, "forwarded")
	}
	for _, c := range []struct {
		name, token, path string
		wrap              time.Duration
		runs, forwarded   int
		denied            bool
	}{
		{name: "with update", token: signs, path: "signer/sign/k/sha2", runs: 1},
		{name: "in a namespace", token: s.Init.RootToken, path: "team/signer/sign/k/sha2", runs: 1},
		{name: "issuing", token: signs, path: "signer/issue/k/sha2", runs: 1},
		{name: "with read alone", token: reads, path: "signer/sign/k/sha2", denied: true},
		{name: "creating a key", token: signs, path: "signer/sign/new/sha2", runs: 1, forwarded: 1},
		{name: "with limited uses", token: counted, path: "signer/sign/k/sha2", forwarded: 1},
		{name: "wrapped", token: signs, path: "signer/sign/k/sha2", wrap: time.Minute, forwarded: 1},
		{name: "a secret with a similar path", token: signs, path: "secret/data/sign/k/sha2", forwarded: 1},
	} {
		g.runs, forwarded = 0, 0
		index, r := s.Node.Index(), s.By(c.token).Request(engine.Write, c.path, new(conclavev1.CallRequest))
		r.IdempotencyKey, r.Overtakes, r.WrapTTL = "key", true, c.wrap
		_, err := s.Do(r)
		if g.runs != c.runs || forwarded != c.forwarded || s.Node.Index() != index || fault.Is(err, fault.Denied) != c.denied || c.forwarded == 0 && !c.denied && err != nil {
			t.Errorf("%s: %d runs, %d times forwarded, %d Raft entries, error %v", c.name, g.runs, forwarded, s.Node.Index()-index, err)
		}
	}
}

// In virtual time the log's own timer never syncs it.
func TestOnlyIssuingWaitsForTheAuditDisk(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := mountSigner(scenario.New(t, new(signer).engine()).Unseal())
		unsynced := func(path string) uint64 {
			s.Op(engine.Write, path, "")
			synctest.Wait()
			return s.AuditLog.Head().Size - reflect.ValueOf(s.AuditLog).Elem().FieldByName("synced").FieldByName("v").Uint()
		}
		if n := unsynced("signer/sign/k/sha2"); n != 2 {
			t.Errorf("%d records are not synced after a read-only write, want its 2", n)
		}
		if n := unsynced("signer/issue/k/sha3"); n != 0 {
			t.Errorf("%d records are not synced after a credential was issued", n)
		}
		const anonymous = 300 // more than the log takes of rejected anonymous requests
		for range anonymous {
			s.Op(engine.Write, "signer/enroll/k/sha3", "")
		}
		found := 0
		if err := s.AuditLog.Recent(1<<20, func(r *audit.Record) {
			if r.Kind == audit.Response && slices.ContainsFunc(r.Fields, func(f audit.Field) bool { return f.Name == "algorithm" && f.Value == "sha3" }) {
				found++
			}
		}); err != nil || found != 1+anonymous {
			t.Errorf("%d responses have the fact, want %d (error: %v)", found, 1+anonymous, err)
		}
	})
}

func TestIssuingIsNeverStale(t *testing.T) {
	t.Parallel()
	s := mountSigner(scenario.New(t, new(signer).engine()).Unseal())
	s.Policy("stale", `path "signer/*" { capabilities = ["update", "stale"] }`)
	s.Policy("fresh", `path "signer/*" { capabilities = ["update"] }`)
	stale, fresh := s.IssueToken("", "auth/token/create", `{"policies":["stale"]}`), s.IssueToken("", "auth/token/create", `{"policies":["fresh"]}`)
	lag(s).cut = true
	for _, c := range []struct {
		token, path string
		served      bool
	}{{stale, "signer/sign/k/sha2", true}, {fresh, "signer/sign/k/sha2", false}, {stale, "signer/issue/k/sha2", false}} {
		r := staleRequest(s, c.token, time.Minute, c.path)
		r.Ops[0].Verb = engine.Write
		if _, err := s.Do(r); c.served != (err == nil && r.Age > 0) || !c.served && !fault.Is(err, fault.Unavailable) {
			t.Errorf("%s: age %v, error %v", c.path, r.Age, err)
		}
	}
}

func TestParsedRecordsAreDropped(t *testing.T) {
	t.Parallel()
	for name, drop := range map[string]func(root, team *scenario.Stage){
		"deleted key":      func(_, team *scenario.Stage) { team.Op(engine.Delete, "signer/keys/k", "") },
		"sealed namespace": func(root, _ *scenario.Stage) { root.NamespaceShares("team"); root.SealNamespace("team") },
		"sealed node":      func(root, _ *scenario.Stage) { root.Must(engine.Write, "sys/seal", new(conclavev1.SealRequest)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := new(signer)
			s := scenario.New(t, g.engine()).Unseal()
			s.Run()
			team := mountSigner(s.NewNamespace("team"))
			for range 3 {
				team.Op(engine.Write, "signer/sign/k/sha2", "")
			}
			if runtime.GC(); g.parses != 1 || g.key.Value() == nil {
				t.Fatalf("the key was parsed %d times, or is not cached", g.parses)
			}
			drop(s, team)
			testwait.Eventually(t, func() error {
				if runtime.GC(); g.key.Value() != nil {
					return errors.New("the parsed key is still in memory")
				}
				return nil
			})
		})
	}
}

// A commit must depend on a record that came from the cache.
func TestParsedRecordsAreGuarded(t *testing.T) {
	t.Parallel()
	g := new(signer)
	s := mountSigner(scenario.New(t, g.engine()).Unseal())
	s.Op(engine.Write, "signer/sign/k/sha2", "")
	g.runs = 0
	s.Node.BeforeCommit = func() { s.Op(engine.Delete, "signer/keys/k", "") }
	r := s.Request(engine.Write, "signer/sign/k/sha2", new(conclavev1.Nothing))
	r.WrapTTL = time.Minute // so that it commits
	if _, err := s.Do(r); err != nil || g.runs != 2 {
		t.Errorf("%d runs, want a second one after the key was deleted (error: %v)", g.runs, err)
	}
}
