//go:build linux

package clienttest_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestTokenSource(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	operator := clienttest.Connect(t, cluster.Config)
	call(t, operator, "write", "sys/policies/acl/app", fields{"policy": `
		path "secret/data/*" { capabilities = ["read"] }
		path "secret/metadata/*" {
		  capabilities     = ["list"]
		  pagination_limit = 2
		}`})
	for _, name := range []string{"a", "b", "c"} {
		call(t, operator, "write", "secret/data/"+name, fields{"data": fields{"k": "v"}})
	}
	create := func() (token string, revoke func()) {
		r, err := operator.Auth().CreateToken(t.Context(), &conclavev1.CreateTokenRequest{Policies: []string{"app"}})
		if err != nil {
			t.Fatal(err)
		}
		return r.Token, func() { call(t, operator, "write", "auth/token/revoke-accessor", fields{"accessor": r.Accessor}) }
	}
	connect := func(source func() (string, error)) *client.Client {
		config := cluster.Config
		config.Certificate, config.Key, config.TokenSource = nil, nil, source
		return clienttest.Connect(t, config)
	}
	file := filepath.Join(t.TempDir(), "token")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c := connect(client.TokenFile(file))
	reads := func(when string, want error) {
		t.Helper()
		if _, err := c.KV("").Get(t.Context(), "a"); !errors.Is(err, want) {
			t.Fatalf("%s: %v, want %v", when, err, want)
		}
	}
	reads("without the file", client.ErrInvalid)
	write("")
	reads("before the agent's login", client.ErrInvalid)
	write(`{"token": "wrapped"}`)
	reads("with a wrapped token", client.ErrInvalid)
	first, revoke := create()
	write(first + "\r\n")
	reads("with the first token", nil)
	write("")
	reads("while the file is rewritten", nil)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	reads("while the file is missing", nil)
	if keys := answer[struct{ Keys []string }](t, c, "list", "secret/metadata", nil).Keys; !slices.Equal(keys, []string{"a", "b", "c"}) {
		t.Errorf("a list that a policy cuts into pages has %v", keys)
	}

	latest, err := c.KV("").Latest(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	defer latest.Close()
	holds := func(want error) {
		t.Helper()
		testwait.Eventually(t, func() error {
			if _, err := latest.Get(); !errors.Is(err, want) {
				return fmt.Errorf("Latest has %v, want %v", err, want)
			}
			return nil
		})
	}
	revoke()
	reads("after the revocation", client.ErrUnauthenticated)
	holds(client.ErrUnauthenticated)
	second, _ := create()
	write(second)
	reads("with the second token", nil)
	holds(nil)

	tokens := []string{first, second}
	c = connect(func() (token string, err error) {
		if token = tokens[0]; len(tokens) > 1 {
			tokens = tokens[1:]
		}
		return token, nil
	})
	reads("when the token is replaced during the call", nil)
}
