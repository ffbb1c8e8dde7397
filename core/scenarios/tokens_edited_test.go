package scenarios_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// editedTokens checks that an edit of a valid token authenticates nobody, and names no token.
type editedTokens struct {
	*scenario.Stage
	valid, accessors []string
	unchanged        func() bool
}

func newEditedTokens(tb testing.TB) *editedTokens {
	s := scenario.New(tb).Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	service, wrapping := s.Token(new(conclavev1.CreateTokenRequest)), s.WrapResponse(time.Hour)
	batch := s.Token(&conclavev1.CreateTokenRequest{Type: "batch", Policies: []string{"default"}})
	before := s.Revisions("")
	return &editedTokens{
		Stage:     s,
		valid:     []string{service.Token, batch.Token, wrapping.Token, s.Init.RootToken},
		accessors: []string{service.Accessor, wrapping.Accessor, "cvs_" + service.Accessor},
		unchanged: func() bool { return maps.Equal(before, s.Revisions("")) },
	}
}

func (e *editedTokens) check(t *testing.T, guess string) {
	if slices.Contains(e.valid, guess) || guess == "" {
		return
	}
	s := *e.Stage
	s.TB = t
	if _, err := s.By(guess).Lookup(); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("%.100q as the caller's token: %v", guess, err)
	}
	for path, in := range map[string]proto.Message{
		"auth/token/lookup": &conclavev1.LookupTokenRequest{Token: guess}, "auth/token/renew": &conclavev1.RenewTokenRequest{Token: guess},
		"auth/token/revoke": &conclavev1.RevokeTokenRequest{Token: guess}, "sys/wrapping/unwrap": &conclavev1.WrappingRequest{Token: guess},
	} {
		if _, err := s.Do(s.Request(engine.Write, path, in)); !fault.Is(err, fault.NotFound) && !fault.Is(err, fault.Invalid) {
			t.Errorf("%.100q at %s: %v", guess, path, err)
		}
	}
	if !e.unchanged() {
		t.Fatalf("%.100q has changed the state", guess)
	}
}

func TestEditedTokens(t *testing.T) {
	t.Parallel()
	e := newEditedTokens(t)
	for _, token := range e.valid {
		for i := 0; i < len(token); i += 1 + len(token)/64 {
			for _, put := range []string{"", "A", "B", " "} {
				e.check(t, token[:i]+put+token[i+1:])
			}
			e.check(t, token[:i])
			e.check(t, token[i:])
		}
		e.check(t, strings.ToUpper(token))
	}
	for _, guess := range append(e.accessors, strings.Repeat("A", 10_000), "cvb_"+strings.Repeat("A", 10_000)) {
		e.check(t, guess)
	}
}

// FuzzEditedToken has few seeds, because the fuzzer runs all of them before it mutates any.
func FuzzEditedToken(f *testing.F) {
	e := newEditedTokens(f)
	for kind := range e.valid {
		f.Add(byte(kind), 8, 9, "A")
	}
	f.Fuzz(func(t *testing.T, kind byte, from, to int, put string) {
		if token := e.valid[int(kind)%len(e.valid)]; 0 <= from && from <= to && to <= len(token) {
			e.check(t, token[:from]+put+token[to:])
		}
	})
}
