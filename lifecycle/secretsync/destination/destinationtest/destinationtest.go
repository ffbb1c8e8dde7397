// Package destinationtest has the conformance suite for destinations, and starts their stand-ins.
package destinationtest

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

const owner = "owner-of-the-test"

// Run checks a destination against a store, which start creates for each case.
func Run(t *testing.T, kind *destination.Kind, start func(testing.TB) *Store) {
	for name, check := range map[string]func(*suite){
		"values": (*suite).values, "names": (*suite).names, "foreign secret": (*suite).foreignSecret, "deletion": (*suite).deletion,
		"throttling": (*suite).throttling, "wrong server": (*suite).wrongServer, "loopback": (*suite).loopback,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &suite{T: t, kind: kind, outside: start(t)}
			s.open()
			check(s)
		})
	}
}

type suite struct {
	*testing.T
	kind    *destination.Kind
	outside *Store
	store   destination.Store
}

func (s *suite) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
}

func (s *suite) open() {
	_, err := s.kind.Locate(s.outside.Settings)
	s.must(err)
	c := &destination.Connection{SyncDestination: s.outside.Settings}
	s.Cleanup(c.Close)
	s.store, err = s.kind.Open(c)
	s.must(err)
}

// await reads until the result is accepted, because a store can fail and lag.
func (s *suite) await(name, known string, accept func(*destination.Remote) bool) (remote *destination.Remote) {
	s.Helper()
	testwait.Eventually(s, func() (err error) {
		if remote, err = s.store.Read(s.Context(), name, known); err == nil && !accept(remote) {
			err = fmt.Errorf("%s: read %+v", name, remote)
		}
		return err
	})
	return remote
}

func (s *suite) read(name string) *destination.Remote {
	s.Helper()
	return s.await(name, "", func(*destination.Remote) bool { return true })
}

// delete repeats a deletion as a sync does.
func (s *suite) delete(name string) {
	s.Helper()
	testwait.Eventually(s, func() error {
		if seen := s.read(name); seen != nil && !seen.Deleted {
			return s.store.Delete(s.Context(), name, seen)
		}
		return nil
	})
	s.await(name, "", func(r *destination.Remote) bool { return r == nil || r.Deleted && r.Owner == owner })
}

func text(value string) content.Value { return content.Value{Data: []byte(value)} }

// write repeats a change as a sync does. It fails unless the destination and another reader then
// find the value.
func (s *suite) write(name string, value content.Value) (revision destination.Revision) {
	s.Helper()
	testwait.Eventually(s, func() (err error) {
		revision, err = s.store.Write(s.Context(), destination.Change{Name: name, Owner: owner, Value: value, Seen: s.read(name), Token: rand.Text() + rand.Text()})
		return err
	})
	s.await(name, "", func(r *destination.Remote) bool {
		return r != nil && !r.Deleted && r.Owner == owner && r.Revision == revision && r.Has(value)
	})
	if got, ok := s.outside.Get(name); !ok || got != string(value.Data) {
		s.Fatalf("%s: the store has %.40q, want %.40q", name, got, value.Data)
	}
	return revision
}

// values: what Check accepts arrives byte for byte, as a new version.
func (s *suite) values() {
	name, versions := s.kind.Name("values/app"), map[string]bool{}
	ordinary := []content.Value{text("plain"), text(`{"b": 1.0,  "a": "<&>\u00e9"}`), text("é 漢 🔑\r\nline\n"), text(strings.Repeat("x", 25<<10))}
	unusual := []content.Value{text(""), text(" padded "), text("${a.B}"), text(strings.Repeat("x", 64<<10+1)), {Data: []byte{0, 0xff}, Binary: true}}
	for i, value := range slices.Concat(ordinary, unusual) {
		err := s.kind.Check(name, value)
		if i >= len(ordinary) && err != nil {
			continue
		}
		s.must(err)
		version := s.write(name, value).Version
		if versions[version] {
			s.Errorf("two values have the version %q", version)
		}
		versions[version] = true
	}
}

// names: a name that Check accepts is a secret of its own.
func (s *suite) names() {
	ordinary := []string{"top", "names/a/b/DB_URL", "names/tls.key", "names/db-secret"}
	for _, path := range append(ordinary, "names/a b", "names/é", "names/a?b#c", "names/%2F", "names/../top", "names/"+strings.Repeat("n", 512)) {
		name := s.kind.Name(path)
		err := s.kind.Check(name, text(path))
		if err != nil && !slices.Contains(ordinary, path) {
			continue
		}
		if s.must(err); s.read(name) != nil {
			s.Fatalf("%q is not free", name)
		}
		s.write(name, text(path))
	}
	if found := s.read(s.kind.Name("TOP")) != nil; found != s.kind.IgnoresCase {
		s.Errorf("IgnoresCase should be %v", found)
	}
}

func (s *suite) foreignSecret() {
	name := s.kind.Name("foreign/app")
	s.outside.Set(name, "theirs")
	if r := s.read(name); r == nil || r.Owner != "" || !r.Has(text("theirs")) {
		s.Fatalf("read %+v", r)
	}
	taken := s.write(name, text("theirs"))
	s.outside.Set(name, "drift")
	s.await(name, taken.Version, func(r *destination.Remote) bool {
		return r != nil && r.Version != taken.Version && r.ID == taken.ID && r.Has(text("drift"))
	})
}

func (s *suite) deletion() {
	name := s.kind.Name("deletion/app")
	s.write(name, text("first"))
	s.delete(name)
	if _, ok := s.outside.Get(name); ok {
		s.Fatal("the secret is still readable")
	}
	s.write(name, text("second"))
}

// throttling: a change of several requests completes although some are rejected.
func (s *suite) throttling() {
	name := s.kind.Name("throttling/app")
	if s.write(name, text("first")); s.outside.ThrottleEvery != nil {
		s.outside.ThrottleEvery(3)
	}
	s.write(name, text("second"))
}

// wrongServer: a page of a proxy is neither a success nor a free name.
func (s *suite) wrongServer() {
	for _, status := range []int{http.StatusOK, http.StatusNotFound} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>", status) }))
		s.Cleanup(server.Close)
		s.outside.Settings.Url = server.URL
		s.open()
		name := s.kind.Name("app")
		_, read := s.store.Read(s.Context(), name, "")
		_, written := s.store.Write(s.Context(), destination.Change{Name: name, Value: text("x")})
		if deleted := s.store.Delete(s.Context(), name, new(destination.Remote)); read == nil || written == nil || deleted == nil {
			s.Errorf("status %d: read %v, written %v, deleted %v", status, read, written, deleted)
		}
	}
}

func (s *suite) loopback() {
	s.outside.Settings.AllowLoopback = false
	if _, err := s.kind.Open(&destination.Connection{SyncDestination: s.outside.Settings}); !fault.Is(err, fault.Invalid) {
		s.Errorf("the test's own server without allow_loopback: %v", err)
	}
}
