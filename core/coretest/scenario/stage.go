// Package scenario has the fixtures that the tests of core, lifecycle and govern share: a cluster
// on a node that can fail, and the steps of jobs that involve several domains.
package scenario

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/totp"
	"github.com/conclave-secrets/conclave/engine/transit"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Stage is a coretest.Stage on a node that can fail. A copy with other credentials or another
// namespace is another caller of the same cluster.
type Stage struct {
	coretest.Stage
	Node *Node
}

// New returns a sealed cluster. Besides the usual engines and auth methods it has the given ones,
// of which those with effects are secrets engines.
func New(t testing.TB, methods ...engine.Engine) *Stage {
	return NewWithID(t, "testcluster", methods...)
}

// NewWithID is New with a cluster ID.
func NewWithID(t testing.TB, id string, methods ...engine.Engine) *Stage {
	node := new(Node)
	o := coretest.Options{Cluster: id, Engines: []engine.Engine{totp.Engine(), transit.Engine()}, Full: func() bool { return node.Full }}
	o.Wrap = func(n *coretest.Node) (domain.Node, core.Peers) {
		node.Node = n
		return node, node
	}
	for _, e := range append(methods, approle.Engine(), cert.Engine(), jwt.Engine()) {
		if e.External.Effects != nil {
			o.Engines = append(o.Engines, e)
		} else {
			o.Methods = append(o.Methods, e)
		}
	}
	s := coretest.New(t, o)
	return &Stage{Stage: *s, Node: node}
}

// Unseal unseals the cluster and returns s.
func (s *Stage) Unseal() *Stage {
	s.Stage.Unseal()
	return s
}

// Output is the JSON of a response.
type Output map[string]any

// Text returns a string field, or "".
func (a Output) Text(key string) string { s, _ := a[key].(string); return s }

// As sends JSON with a token, or as the stage's caller if the token is empty.
func (s *Stage) As(token string, verb engine.Verb, path, input string) (Output, error) {
	r := s.Request(verb, path, &conclavev1.CallRequest{Input: []byte(input)})
	if token != "" {
		r.Token, r.Certificate = token, nil
	}
	out, err := s.Do(r)
	if err != nil {
		return nil, err
	}
	text, err := engine.Encode(out)
	if err != nil {
		s.Fatal(err)
	}
	a := Output{}
	return a, json.Unmarshal(text, &a)
}

// Op sends JSON as the stage's caller, and fails the test on an error.
func (s *Stage) Op(verb engine.Verb, path, input string) Output {
	s.Helper()
	a, err := s.As("", verb, path, input)
	if err != nil {
		s.Fatalf("%s %s: %v", verb, path, fault.Detail(err))
	}
	return a
}

// Advance moves the cluster's clock forward. Jobs may be running.
func (s *Stage) Advance(d time.Duration) {
	s.Node.Mu.Lock()
	defer s.Node.Mu.Unlock()
	s.Node.Clock = s.Node.Clock.Add(d)
}

// HasBelow returns an error unless exactly n records have the prefix.
func (s *Stage) HasBelow(prefix string, n int) error {
	v, ok := state.From(s.Node.FSM.State())
	if !ok {
		return errors.New("sealed")
	}
	found := 0
	for range v.Scan(prefix, "") {
		found++
	}
	if found != n {
		return fmt.Errorf("%d records below %s, not %d", found, prefix, n)
	}
	return nil
}

// CommitDirectly commits a transaction without a request.
func (s *Stage) CommitDirectly(do func(*state.Tx) error) {
	s.Helper()
	if _, err := domain.Change(s.Context(), s.Services.Host, func(tx *state.Tx) error { tx.AllowAll(); return do(tx) }); err != nil {
		s.Fatal(fault.Detail(err))
	}
}

// AuditText returns the contents of the audit log.
func (s *Stage) AuditText() string {
	var all strings.Builder
	files, _ := filepath.Glob(filepath.Join(s.AuditDir, "*"))
	for _, name := range files {
		text, _ := os.ReadFile(name)
		all.Write(text)
	}
	return all.String()
}

// RunJobsAfter advances the clock, and runs the jobs until a condition holds.
func (s *Stage) RunJobsAfter(after time.Duration, holds func() error) {
	s.Helper()
	s.Node.Clock = s.Node.Clock.Add(after)
	defer s.RunJobs()()
	testwait.Eventually(s, holds)
}

// ListField returns a field that is a list of strings.
func ListField(a Output, key string) (all []string) {
	list, _ := a[key].([]any)
	for _, v := range list {
		all = append(all, v.(string))
	}
	return all
}

// WriteAsVault writes as clients of Vault's API do, and returns the warnings.
func (s *Stage) WriteAsVault(path, input string) ([]string, error) {
	results, _, err := s.Core.Do(s.Context(), s.Request(engine.Write, path, &conclavev1.CallRequest{Input: []byte(input), IgnoreUnknown: true}))
	if err != nil {
		return nil, err
	}
	return results[0].Warnings, results[0].Err
}

// SetFormat sets the cluster's storage format, as if it had a node of an earlier release.
func (s *Stage) SetFormat(format uint64) {
	s.Helper()
	change := fsm.Change{Name: fsm.Open("format"), Value: binary.BigEndian.AppendUint64(nil, format)}
	if verdict, err := s.Node.Propose(s.Context(), fsm.Txn{Changes: []fsm.Change{change}}); err != nil || !verdict.Committed() {
		s.Fatal(verdict, err)
	}
}
