package kv_test

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// modelSecret says what a secret is, in the simplest way that one can think of.
type modelSecret struct {
	newest, kept uint32
	versions     map[uint32]*modelVersion
	// marked says that a destroyed version has left the history, which takes a record.
	marked bool
}

type modelVersion struct {
	value              string
	deleted, destroyed bool
}

func (m *modelSecret) prune() {
	for n := range m.versions {
		if n+m.kept <= m.newest {
			m.marked = m.marked || m.versions[n].destroyed
			delete(m.versions, n)
		}
	}
}

// TestModel compares the engine with the model after each of many random changes.
func TestModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newStore(nil)
		secrets := map[string]*modelSecret{}
		path := rapid.SampledFrom([]string{"a", "a/1", "b"})
		version := rapid.Uint32Range(0, 6)
		call := func(verb engine.Verb, path string, in proto.Message, want bool) {
			t.Helper()
			if _, err := s.Call(verb, path, in); (err == nil) != want {
				t.Fatalf("%s %s: %v, want success: %v", verb, path, err, want)
			}
		}
		alter := func(what string, allowed func(*modelVersion) bool, apply func(*modelVersion)) func(*rapid.T) {
			return func(t *rapid.T) {
				p, numbers := path.Draw(t, "path"), rapid.SliceOfN(version, 0, 3).Draw(t, "versions")
				m := secrets[p]
				ok := m != nil
				named := numbers
				if ok && len(numbers) == 0 {
					named = []uint32{m.newest}
				}
				for _, n := range named {
					ok = ok && m.versions[n] != nil && allowed(m.versions[n])
				}
				call(engine.Write, what+"/"+p, &conclavev1.VersionsRequest{Versions: numbers}, ok)
				for _, n := range named {
					if ok {
						apply(m.versions[n])
					}
				}
			}
		}
		always := func(*modelVersion) bool { return true }
		values := 0
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				p, cas := path.Draw(t, "path"), version.Draw(t, "cas")
				m := secrets[p]
				if m == nil {
					m = &modelSecret{kept: 10, versions: map[uint32]*modelVersion{}}
				}
				values++
				value := fmt.Sprintf("value-%d.", values)
				in := &conclavev1.PutRequest{Value: binary(value)}
				if cas < 3 {
					in.CheckAndSet = &cas
				}
				ok := cas >= 3 || cas == m.newest
				call(engine.Write, "data/"+p, in, ok)
				if ok {
					secrets[p] = m
					m.newest++
					m.versions[m.newest] = &modelVersion{value: value}
					m.prune()
				}
			},
			"delete":   alter("delete", always, func(v *modelVersion) { v.deleted = true }),
			"undelete": alter("undelete", func(v *modelVersion) bool { return !v.destroyed }, func(v *modelVersion) { v.deleted = false }),
			"destroy":  alter("destroy", always, func(v *modelVersion) { v.destroyed = true }),
			"purge": func(t *rapid.T) {
				p := path.Draw(t, "path")
				call(engine.Delete, "metadata/"+p, &conclavev1.PurgeRequest{}, secrets[p] != nil)
				delete(secrets, p)
			},
			"keep": func(t *rapid.T) {
				p, kept := path.Draw(t, "path"), rapid.Uint32Range(1, 4).Draw(t, "kept")
				if m := secrets[p]; m != nil {
					call(engine.Write, "metadata/"+p, &conclavev1.WriteMetadataRequest{Metadata: &conclavev1.Metadata{MaxVersions: &kept}}, true)
					m.kept = kept
					m.prune()
				}
			},
			"": func(t *rapid.T) { compare(t, s, secrets) },
		})
	})
}

// compare reads everything, and looks for values that should be no more.
func compare(t *rapid.T, s *store, secrets map[string]*modelSecret) {
	records := 0
	for path, m := range secrets {
		for n := range m.newest + 2 {
			want := ""
			v := m.versions[max(n, 1)]
			if n == 0 {
				v = m.versions[m.newest]
			}
			if v != nil && !v.deleted && !v.destroyed {
				want = v.value
			}
			out, err := s.Call(engine.Read, "data/"+path, &conclavev1.GetRequest{Version: n})
			if err != nil && want != "" {
				t.Fatalf("%s version %d: %v", path, n, err)
			}
			if err == nil && string(out.(*conclavev1.GetResponse).Value.GetBinary()) != want {
				t.Fatalf("%s version %d: got another value than %q", path, n, want)
			}
		}
		if records++; m.marked {
			records++
		}
		for n, v := range m.versions {
			if n != m.newest && !v.destroyed {
				records++
			}
			if v.destroyed && s.holds(v.value) {
				t.Fatalf("%s version %d is destroyed, but its value is stored", path, n)
			}
		}
	}
	if n := len(s.State.Records()); n != records {
		t.Fatalf("%d records are stored, want %d", n, records)
	}
}
