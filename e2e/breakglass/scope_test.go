//go:build accept && linux

package breakglass

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// sizes are those of the scope, and of each kind in the cluster.
type sizes struct{ tokens, leases, accounts, certificates, secrets, all int }

// crowd is the callers of the scope, and the names by which its records are known.
type crowd struct {
	certificates []client.Config
	tokens       []string
	names        sync.Map
}

func (s *site) fillScope(n sizes) *crowd {
	c := &crowd{tokens: make([]string, n.tokens)}
	var makers []*client.Client
	for i := range n.certificates {
		as, serial := s.certify(fmt.Sprint("ci-", i), "ci")
		c.names.Store(serial, true)
		c.certificates, makers = append(c.certificates, as), append(makers, s.connect(as))
	}
	anybody := s.connect(client.Config{})
	s.each(n.tokens, func(i int) error {
		made, err := makers[i%len(makers)].Auth().CreateToken(s.Context(), new(conclavev1.CreateTokenRequest))
		c.names.Store(made.GetAccessor(), true)
		if c.tokens[i] = made.GetToken(); err != nil || i >= n.leases {
			return err
		}
		request := &conclavev1.CallRequest{Verb: "read", Path: "loan/for/3600"}
		if i < n.accounts {
			request.Path = "database/creds/ro"
		}
		out, err := anybody.Generic().Call(bearing(s.Context(), made.Token), request)
		if err != nil {
			return err
		}
		var account struct{ Username string }
		err = json.Unmarshal(out.Output, &account)
		c.names.Store(path.Base(out.Lease.Id), true)
		c.names.Store(account.Username, true)
		return err
	})
	s.each(n.secrets-1, func(i int) error { return s.put(fmt.Sprint("ci/", i+1)) })
	c.names.Store("ci", true)
	c.names.Delete("")
	return c
}

func bearing(ctx context.Context, token string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// fillRest adds n of each kind outside the scope, and one account.
func (s *site) fillRest(n int) {
	_, serial := s.certify("web", "ci")
	accessor := s.call("write", "auth/token/create", fields{"policies": "ci"})["accessor"]
	s.call("read", "database/creds/ro", nil)
	for i := range n / 1000 {
		s.call("write", "sys/bulk/copies/certificates/"+serial, nil)
		s.call("write", fmt.Sprint("sys/bulk/copies/tokens/", accessor), nil)
		s.call("write", "sys/bulk", fields{"mount": "loan", "first": i * 1000, "count": 1000, "expires": time.Now().Add(time.Hour).Unix()})
	}
	s.each(n, func(i int) error { return s.put(fmt.Sprintf("web/%d/%d", i/100, i)) })
}

func (s *site) revisions() map[string]any {
	all := fields{}
	for after := ""; ; {
		page := s.call("read", "sys/bulk/revisions", fields{"after": after})
		if maps.Copy(all, page); len(page) == 0 {
			return all
		}
		after = slices.Max(slices.Collect(maps.Keys(page)))
	}
}

// bookkeeping are the records of the order itself, and those that any call or a new node changes.
var bookkeeping = regexp.MustCompile(`^core/(audit-keys/|breakglass/|evidence/journal/|answers/|mounts-cutoffs$|rights-fence$|leases-fence$)`)

func (c *crowd) owns(record string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(record, func(r rune) bool { return r == '/' || r == 0 }), func(part string) bool {
		_, known := c.names.Load(part)
		return known
	})
}

// hammer is what the callers of the scope get at one node.
type hammer struct {
	mu sync.Mutex
	// began and ended are the latest of the calls that have succeeded.
	began, ended time.Time
	refused      int
	*load.Load
}

func (s *site) hammer(c *crowd, n *harness.Node) *hammer {
	h, anybody := new(hammer), s.connect(client.Config{}, n)
	var certified []*client.Client
	for _, as := range c.certificates {
		certified = append(certified, s.connect(as, n))
	}
	h.Load = load.Start(2, func(ctx context.Context, worker, i int) error {
		caller := certified[i%len(certified)]
		if worker == 0 {
			caller, ctx = anybody, bearing(ctx, c.tokens[i*7919%len(c.tokens)])
		}
		began := time.Now()
		_, err := caller.KV("").Get(ctx, "ci/0")
		h.mu.Lock()
		defer h.mu.Unlock()
		if isRefusal(err) {
			h.refused++
			return nil
		}
		if err == nil {
			if h.ended = time.Now(); began.After(h.began) {
				h.began = began
			}
		}
		return err
	})
	testwait.Eventually(s.T, func() error {
		if h.Done() < 100 {
			return errors.Join(append(h.Failures(), errors.New("the hammer has not begun"))...)
		}
		return nil
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.refused > 0 {
		s.Errorf("%s refuses the scope before the order", n.ID)
	}
	return h
}

func TestLargeScope(t *testing.T) {
	testsize.Alone(t)
	n := sizes{10_000, 5_000, 200, 50, 1_000, 100_000}
	if testsize.Short() {
		n = sizes{300, 150, 5, 5, 30, 1_000}
	}
	s := newSite(t, harness.Options{Build: harness.Build{Instrumented: true}}).withApprovers().withCI().withDatabase()
	desk := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	defer desk.Close()
	s.call("write", "sys/mounts/loan", fields{"type": "loan"})
	s.call("write", "loan/config", fields{"url": desk.URL})
	s.fillRest(n.all)
	c := s.fillScope(n)
	before := s.revisions()

	began := time.Now()
	plan, err := s.orders.Plan(t.Context(), &conclavev1.PlanRequest{Selector: []string{"certificate=ci-*"}})
	planned := time.Since(began)
	want := fmt.Sprintf("%d lease done, %d token done, %d certificate done, %d secret done", n.leases, n.tokens, n.certificates, n.secrets)
	if s.ok(err); counted(plan.Counts) != strings.ReplaceAll(want, order.Done, order.Planned) {
		t.Fatalf("the plan has %s", counted(plan.Counts))
	}
	said := s.propose("certificate=ci-*", order.Revoke, order.Rotate)
	var hammers []*hammer
	for _, node := range s.Nodes {
		hammers = append(hammers, s.hammer(c, node))
	}
	s.approve(said)
	acknowledged := time.Now()
	s.awaitAccounts(1)
	dropped := time.Since(acknowledged)
	s.await(said.Id, order.Done, want)
	done, cutOff, refused := time.Since(acknowledged), time.Duration(0), 0
	for i, h := range hammers {
		h.Stop()
		if h.began.After(acknowledged) || h.refused == 0 {
			t.Errorf("%s has served a call that began %v after the order, and refused %d", s.Nodes[i].ID, h.began.Sub(acknowledged), h.refused)
		}
		cutOff, refused = max(cutOff, h.ended.Sub(acknowledged)), refused+h.refused
	}
	testwait.Eventually(t, func() error { return c.compare(before, s.revisions()) })
	if cutOff > testsize.Deadline(t, time.Second) {
		t.Errorf("the last response came %v after the order was acknowledged", cutOff)
	}
	harness.Figure(t, "one order on three nodes with PostgreSQL, while its targets send requests to all nodes", "plan 2 s, cut-off 1 s, accounts 60 s",
		"%d targets among %d records: plan %.2f s; %d calls refused, no later one served, the last answer %d ms after the order; %d accounts gone after %.1f s, all done after %.1f s; no other record changed",
		order.Count(plan.Counts), len(before), planned.Seconds(), refused, cutOff.Milliseconds(), n.accounts, dropped.Seconds(), done.Seconds())
}

// compare demands that all records of the scope have changed, and no others.
func (c *crowd) compare(before, after fields) error {
	for _, all := range []fields{before, after} {
		for record := range all {
			if changed := before[record] != after[record]; changed != c.owns(record) && !bookkeeping.MatchString(record) && record != "core/policies/ci" {
				return fmt.Errorf("the record %q has changed: %v", record, changed)
			}
		}
	}
	return nil
}
