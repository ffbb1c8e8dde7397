package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestReplicaAnswersStaleReadsAlone(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), 2)
	k := clienttest.Connect(t, c.Config)
	call := func(path string, input map[string]any) {
		t.Helper()
		if _, err := k.Call(t.Context(), "write", path, input); err != nil {
			t.Fatal(err)
		}
	}
	for _, role := range []string{"replica", "voter", "replica"} {
		call("sys/members/n2", map[string]any{"role": role})
		testwait.Eventually(t, func() error {
			r, err := k.Sys().ListMembers(t.Context(), new(conclavev1.ListMembersRequest))
			if err == nil && (r.Members[1].Voter != (role == "voter") || r.Members[1].Replica != (role == "replica")) {
				err = fmt.Errorf("n2 is no %s: %v", role, r.Members[1])
			}
			return err
		})
	}
	if _, err := k.Call(t.Context(), "write", "sys/members/n1", map[string]any{"role": "replica"}); !errors.Is(err, client.ErrPrecondition) {
		t.Fatalf("the last voter is made a replica: %v", err)
	}
	call("sys/policies/acl/near", map[string]any{"policy": `path "secret/*" { capabilities = ["read", "list", "stale"]  max_stale = "1h" }`})
	call("secret/data/app", map[string]any{"data": map[string]string{"key": "value"}})
	login, err := conclavev1.NewAuthClient(k.Conn()).CreateToken(t.Context(), &conclavev1.CreateTokenRequest{Policies: []string{"near"}})
	if err != nil {
		t.Fatal(err)
	}
	config := client.Config{Addresses: c.Config.Addresses[1:], CA: c.Config.CA, Token: login.Token}
	reader := clienttest.Connect(t, config)
	stale := client.WithStale(t.Context(), time.Hour)
	testwait.Eventually(t, func() error {
		s, err := reader.KV("").Get(stale, "app")
		if err == nil && s.Age == 0 {
			err = errors.New("the answer is not stale")
		}
		return err
	})

	c.StopNode(0)
	cut := time.Now()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.Config.CA)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer web.CloseIdleConnections()
	get := func(url, maxStale string) (*http.Response, string) {
		t.Helper()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		request.Header = http.Header{"X-Vault-Token": {login.Token}, "X-Conclave-Max-Stale": {maxStale}}
		r, err := web.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		return r, string(body)
	}
	ready := "http://" + c.Telemetry(1) + "/readyz"
	testwait.Eventually(t, func() error {
		if r, _ := get(ready, ""); r.StatusCode == http.StatusOK {
			return errors.New("the replica still has a leader")
		}
		return nil
	})
	for query, want := range map[string]int{"1h": http.StatusOK, "1ms": http.StatusServiceUnavailable, "yes": http.StatusBadRequest} {
		if r, body := get(ready+"?stale="+query, ""); r.StatusCode != want {
			t.Errorf("ready for %s: %d %s", query, r.StatusCode, body)
		}
	}

	least := time.Since(cut)
	if s, err := reader.KV("").Get(stale, "app"); err != nil || s.Field("key") != "value" || s.Age < least {
		t.Errorf("%v after the cut: %v, %v", least, s, err)
	}
	var ages []time.Duration
	noting := client.WithStaleReport(stale, func(age time.Duration) { ages = append(ages, age) })
	_, missing := reader.KV("").Get(noting, "missing")
	if _, err := reader.Call(noting, "list", "secret/metadata", nil); err != nil || !errors.Is(missing, client.ErrNotFound) || len(ages) != 2 {
		t.Errorf("a list and a missing secret have the ages %v: %v, %v", ages, err, missing)
	}
	r, body := get(c.Vault[1]+"/v1/secret/data/app", "1h")
	age, _ := time.ParseDuration(r.Header.Get("X-Conclave-Stale-Age") + "s")
	if r.StatusCode != http.StatusOK || age < least || !strings.Contains(body, "stale read: the response is up to") {
		t.Errorf("over HTTP: %d, age %v, %s", r.StatusCode, age, body)
	}
	if r, body := get(c.Vault[1]+"/v1/secret/data/app", "2h"); r.StatusCode != http.StatusBadRequest {
		t.Errorf("two hours: %d %s", r.StatusCode, body)
	}
	soon, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := reader.KV("").Get(soon, "app"); err == nil {
		t.Error("a read that has not asked for it is answered without a leader")
	}
}
