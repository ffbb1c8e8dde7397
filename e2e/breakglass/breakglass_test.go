//go:build accept && linux

// Package breakglass proves that orders end what they name and nothing else, against real
// processes.
package breakglass

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type fields = map[string]any

// site is a cluster with its operator.
type site struct {
	*testing.T
	*harness.Cluster
	operator  *client.Client
	orders    client.BreakGlass
	approvers []client.BreakGlass
	pg        *dbtest.Server
}

var faults = harness.Build{Instrumented: true}

func newSite(t *testing.T, o harness.Options) *site {
	s := &site{T: t, Cluster: harness.Start(t, o)}
	s.operator = s.Client()
	s.orders = s.operator.BreakGlass()
	return s
}

func (s *site) ok(err error) {
	if s.Helper(); err != nil {
		s.Fatal(err)
	}
}

func (s *site) call(verb, path string, input any) (out fields) {
	s.Helper()
	text, err := s.operator.Call(s.Context(), verb, path, input)
	if s.ok(err); len(text) > 0 {
		s.ok(json.Unmarshal(text, &out))
	}
	return out
}

// connect returns a client of the given nodes, or of all, with the identity of a config.
func (s *site) connect(as client.Config, nodes ...*harness.Node) *client.Client {
	config := s.Config(nodes...)
	config.Certificate, config.Key, config.Token = as.Certificate, as.Key, as.Token
	return clienttest.Connect(s.T, config)
}

// certify issues a certificate: an operator's if it has no policies.
func (s *site) certify(name string, policies ...string) (as client.Config, serial string) {
	return s.certifyAs(s.Context(), s.operator, name, policies...)
}

func (s *site) certifyAs(ctx context.Context, issuer *client.Client, name string, policies ...string) (as client.Config, serial string) {
	key, err := ca.NewKey()
	s.ok(err)
	request := &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_CLIENT, Policies: policies}
	if len(policies) == 0 {
		request.Role = conclavev1.Role_ROLE_OPERATOR
	}
	request.CertificateRequest, err = ca.Request(key)
	s.ok(err)
	issued, err := issuer.Sys().IssueCertificate(ctx, request)
	s.ok(err)
	text, err := ca.EncodeKey(key)
	s.ok(err)
	return client.Config{Certificate: ca.EncodeCertificates(issued.Certificate), Key: bytes.Clone(text.Expose())}, issued.Serial
}

func (s *site) withApprovers() *site {
	for _, name := range []string{"alice", "bob"} {
		as, _ := s.certify(name)
		s.approvers = append(s.approvers, s.connect(as).BreakGlass())
	}
	s.Cluster.Run("", "breakglass", "setup", "--approvers", "alice,bob", "--threshold", "2")
	return s
}

// withCI adds the policy ci, and a rotator for all secrets.
func (s *site) withCI() *site {
	s.call("write", "sys/rotation/policies/all", fields{"path": "secret/*", "max_age": "90d", "rotator": "generate"})
	s.call("write", "sys/policies/acl/ci", fields{"policy": `
		path "secret/data/ci/*"  { capabilities = ["read"] }
		path "database/creds/ro" { capabilities = ["read"] }
		path "loan/*"            { capabilities = ["read"] }
		path "auth/token/create" { capabilities = ["update"] }`})
	s.ok(s.put("ci/0"))
	return s
}

func (s *site) withDatabase() *site {
	s.pg = dbtest.PostgreSQL(s.T)
	s.call("write", "sys/mounts/database", fields{"type": "database"})
	s.call("write", "database/config/pg", fields{
		"plugin_name": "postgresql", "allowed_roles": "*", "username": s.pg.User, "password": s.pg.Password,
		"connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable", s.pg.Address()),
	})
	s.call("write", "database/roles/ro", fields{"db_name": "pg", "default_ttl": "1h"})
	return s
}

func (s *site) put(path string) error {
	_, err := s.operator.KV("").SetGenerated(s.Context(), path, fields{"password": "first"}, client.SetClass("password"))
	return err
}

func (s *site) accounts() int {
	rows, err := s.pg.Query(s.pg.User, s.pg.Password, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'")
	s.ok(err)
	return len(rows)
}

func (s *site) awaitAccounts(n int) {
	testwait.Within(s.T, time.Minute, func() error {
		if now := s.accounts(); now != n {
			return fmt.Errorf("%d accounts, want %d", now, n)
		}
		return nil
	})
}

// propose returns an order that lacks one approval.
func (s *site) propose(selector string, actions ...string) *conclavev1.OrderStatement {
	o, err := s.orders.Propose(s.Context(), &conclavev1.OrderStatement{
		Incident: "INC-1", Reason: "a test", Selector: strings.Fields(selector), Actions: actions, Expires: timestamppb.New(time.Now().Add(time.Hour)),
	})
	s.ok(err)
	_, err = s.approvers[0].Approve(s.Context(), o.Statement)
	s.ok(err)
	return o.Statement
}

func (s *site) approve(said *conclavev1.OrderStatement) {
	_, err := s.approvers[1].Approve(s.Context(), said)
	s.ok(err)
}

// await waits until the counts of an order are as wanted, and it is in a state.
func (s *site) await(id, state, want string) {
	s.Helper()
	testwait.Within(s.T, 3*time.Minute, func() error {
		o, err := s.orders.Order(s.Context(), id)
		if got := counted(o.GetCounts()); err == nil && (o.State != state || got != want) {
			err = fmt.Errorf("the order is %s with %s; want %s with %s", o.State, got, state, want)
		}
		return err
	})
}

func counted(counts []*conclavev1.OrderCount) string {
	var all []string
	for _, c := range counts {
		all = append(all, fmt.Sprint(c.Count, " ", c.Kind, " ", c.Status))
	}
	return strings.Join(all, ", ")
}

func isRefusal(err error) bool {
	return errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrUnauthenticated)
}

func (s *site) refuses(as client.Config) {
	s.Helper()
	if _, err := s.connect(as).KV("").Get(s.Context(), "ci/0"); !isRefusal(err) {
		s.Errorf("what was revoked is not refused: %v", err)
	}
}

func (s *site) hasVersion(path string, want int) {
	s.Helper()
	got, err := s.operator.KV("").Get(s.Context(), path)
	if s.ok(err); int(got.Version) != want {
		s.Errorf("%s has version %d, want %d", path, got.Version, want)
	}
}

// each calls do with the numbers below n, many at a time.
func (s *site) each(n int, do func(i int) error) {
	var group errgroup.Group
	group.SetLimit(32)
	for i := range n {
		group.Go(func() error { return do(i) })
	}
	s.ok(group.Wait())
}

func document(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(harness.Root(), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
