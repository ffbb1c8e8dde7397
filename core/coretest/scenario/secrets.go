package scenario

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Put returns a request that stores a binary value.
func Put(path, value string) *conclavev1.PutRequest {
	return &conclavev1.PutRequest{Path: path, Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(value)}}}
}

// Classed returns a request that stores a user and a password with a class.
func Classed(value string, class conclavev1.Class) *conclavev1.PutRequest {
	return &conclavev1.PutRequest{
		Value:     &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"user":"app","password":"` + value + `"}`)}},
		Metadata:  &conclavev1.Metadata{Class: &class},
		Generated: true, // so that any generate policy rotates it
	}
}

// Store writes a password below "secret/".
func (s *Stage) Store(path, value string) {
	s.Helper()
	s.Must(engine.Write, "secret/data/"+path, Classed(value, conclavev1.Class_CLASS_PASSWORD))
}

// Get reads a binary value below "secret/".
func (s *Stage) Get(path string) (string, error) {
	out, err := s.Do(s.Request(engine.Read, "secret/data/"+path, &conclavev1.GetRequest{Path: path}))
	if err != nil {
		return "", err
	}
	return string(out.(*conclavev1.GetResponse).Value.GetBinary()), nil
}

// CanRead reports whether a token may read a secret, which need not exist.
func (s *Stage) CanRead(token, path string) bool {
	_, err := s.As(token, engine.Read, "secret/data/"+path, "")
	switch {
	case err == nil, fault.Is(err, fault.NotFound):
		return true
	case !fault.Is(err, fault.Denied) && !fault.Is(err, fault.Unauthenticated):
		s.Fatalf("%s: %v", path, fault.Detail(err))
	}
	return false
}

// Unwrap returns the binary value behind a wrapping token.
func (s *Stage) Unwrap(token string) (string, error) {
	r := s.Request(engine.Write, "sys/wrapping/unwrap", &conclavev1.WrappingRequest{Token: token})
	r.Certificate = nil
	out, err := s.Do(r)
	if err != nil {
		return "", err
	}
	return string(out.(*conclavev1.GetResponse).Value.GetBinary()), nil
}

// Readers returns who has read a secret, as KIND NAME VERSION, the last one first.
func (s *Stage) Readers(path string) (all []string) {
	s.Helper()
	s.Services.Readers.HandOver(s.Context())
	for _, r := range s.Must(engine.Read, "sys/readers/"+path, new(conclavev1.ReadersRequest)).(*conclavev1.Readers).Readers {
		all = append(all, fmt.Sprint(r.Kind, " ", r.Name, " ", r.Version, map[bool]string{true: " confirms"}[r.Confirms], map[bool]string{true: " wrapped"}[r.Wrapped]))
	}
	return all
}

// ReadAs reads a secret below "secret/" as an instance.
func (s *Stage) ReadAs(instance, path string) {
	s.Helper()
	r := s.Request(engine.Read, "secret/data/"+path, new(conclavev1.GetRequest))
	r.Instance = instance
	if _, err := s.Do(r); err != nil {
		s.Fatal(err)
	}
}

// ConfirmAs confirms the only secret of an instance, whose host is host-INSTANCE.
func (s *Stage) ConfirmAs(instance, path string, version uint32) (skipped []string) {
	s.Helper()
	return s.Must(engine.Write, "sys/instances/"+instance, &conclavev1.ConfirmInstanceRequest{
		Host: "host-" + instance, Secrets: []*conclavev1.ConfirmInstanceRequest_Secret{{Path: "secret/data/" + path, Version: version}},
	}).(*conclavev1.ConfirmInstanceResponse).Skipped
}

// Canary is part of every secret that NewIncident writes.
const Canary = `"password":"first"`

// WatchCanary returns a flag that is set whenever the node decrypts a record with the canary.
func (s *Stage) WatchCanary() *atomic.Bool {
	opened := new(atomic.Bool)
	v, _ := state.From(s.Node.FSM.State())
	v.Observe(func(r *engine.Record) {
		if bytes.Contains(r.Value, []byte(Canary)) {
			opened.Store(true)
		}
	})
	return opened
}

// TOTPSecret is the seed of the keys of MountTOTP.
const TOTPSecret = "JBSWY3DPEHPK3PXP"

// MountTOTP mounts the engine with the keys ann and bob, which have the same codes.
func (s *Stage) MountTOTP() *Stage {
	s.Op(engine.Write, "sys/mounts/totp", `{"type": "totp"}`)
	for _, name := range []string{"ann", "bob"} {
		s.Op(engine.Write, "totp/keys/"+name, `{"key": "`+TOTPSecret+`", "digits": 8}`)
	}
	return s
}

// ForgetReaders drops the readers that the node has in memory, as a crash does.
func (s *Stage) ForgetReaders() {
	s.Services.Readers.Domain().Keep(func(string) bool { return false })
}

// ReadDB is a policy that allows reading secret/db.
const ReadDB = `path "secret/data/db" { capabilities = ["read"] }`

// NewProgram returns a caller with a new token that has the policy "app".
func (s *Stage) NewProgram() *Stage {
	return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}}).Token)
}

// WithProgram runs a parallel test in virtual time, with a program that may read secret/db.
func WithProgram(t *testing.T, test func(s, app *Stage)) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := New(t).Unseal()
		s.Store("db", "first")
		s.Policy("app", ReadDB)
		test(s, s.NewProgram())
	})
}

// ExpectValue fails the test unless secret/k has the value.
func (s *Stage) ExpectValue(want string) {
	s.Helper()
	if got, err := s.Get("k"); err != nil || got != want {
		s.Errorf("%s holds %q, %v; want %q", s.Namespace, got, err, want)
	}
}

// ExpectReadError fails the test unless reading secret/k fails with this kind of error.
func (s *Stage) ExpectReadError(kind fault.Kind) {
	s.Helper()
	if got, err := s.Get("k"); !fault.Is(err, kind) {
		s.Errorf("%s answers %q, %v; want %v", s.Namespace, got, err, kind)
	}
}

// ExpectReaders compares the readers of a secret.
func (s *Stage) ExpectReaders(want ...string) {
	s.Helper()
	if got := s.Readers("secret/data/app/db"); !slices.Equal(got, want) {
		s.Errorf("the readers are\n  %s\nand not\n  %s", strings.Join(got, "\n  "), strings.Join(want, "\n  "))
	}
}
