//go:build accept && linux

package breakglass

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// withdrawals take away a link of a kind, and check all links.
var withdrawals = []struct {
	name     string
	kind     linkKind
	withdraw func(*chains, *link)
}{
	{"delete user", userLink, (*chains).deleteUser},
	{"delete role", roleLink, func(c *chains, l *link) { c.end(l, "delete", l.id, nil) }},
	{"remove policy of user", userLink, (*chains).removePolicies},
	{"remove policy of role", roleLink, (*chains).removePolicies},
	{"revoke token", tokenLink, func(c *chains, l *link) { c.end(l, "write", "auth/token/revoke-accessor", fields{"accessor": l.id}) }},
	{"revoke certificate", certificateLink, func(c *chains, l *link) { c.end(l, "delete", "sys/certificates/"+l.id, nil) }},
	{"revoke PKI certificate", pkiLink, func(c *chains, l *link) { c.end(l, "write", "pki/revoke", fields{"serial_number": l.id}) }},
	{"order for token", tokenLink, func(c *chains, l *link) { c.order(l, "token="+l.id, order.Revoke) }},
	{"order for certificate", certificateLink, func(c *chains, l *link) { c.order(l, "certificate="+l.name, order.Revoke) }},
	{"order for user", userLink, func(c *chains, l *link) { c.order(l, "alias="+l.name, order.Revoke, order.Disable) }},
	{"order for role", roleLink, func(c *chains, l *link) { c.order(l, "role="+l.id, order.Revoke, order.Disable) }},
}

// A withdrawal reaches what was derived from it on every node, or an order names what is left. It
// takes nothing from other credentials, and gives nothing to any.
func TestWithdrawalReachesItsChains(t *testing.T) {
	t.Parallel()
	seed, s := testsize.Seed(t), newSite(t, harness.Options{}).withApprovers()
	s.prepareChains()
	for round := range testsize.Rounds(3, 1) * len(withdrawals) {
		w := withdrawals[round%len(withdrawals)]
		t.Run(w.name, func(t *testing.T) {
			own := *s
			own.T = t
			c := &chains{site: &own, random: rand.New(rand.NewPCG(seed, uint64(round))), prefix: fmt.Sprintf("r%d-", round)}
			c.anonymous, c.operators = c.connectAll(client.Config{}), c.connectAll(c.Config())
			c.begin(w.kind)
			c.grow(8, nil)
			withdrawn := pick(c, c.ofKind(w.kind))
			c.grow(24, withdrawn)
			w.withdraw(c, withdrawn)
		})
	}
}

// begin adds the first link of each chain. Only a round about users has a member of the team.
func (c *chains) begin(kind linkKind) {
	c.extend(c.addRole())
	c.extend(c.addRole())
	c.addCertificate(nil)
	c.addLogin(c.addPKICertificate())
	c.addLogin(c.addPKICertificate())
	c.addToken(nil, true, false)
	if kind != userLink {
		return
	}
	member := c.addUser(nil)
	c.call("write", "sys/teams/web/add", fields{"member": "userpass:" + member.name, "role": "developer", "environments": "prod"})
	if login := c.addLogin(member); !slices.Contains(login.reads, teamSecret) {
		c.Fatalf("%s lacks the team's role", login)
	}
}

// expect checks that exactly some links have ended, and that the others have their access.
func (c *chains) expect(hasEnded func(*link) bool) {
	c.Helper()
	for _, l := range c.where(func(l *link) bool { return !l.is(roleLink) }) {
		switch works := c.works(l); {
		case works && hasEnded(l):
			c.Errorf("%s still works", l)
		case !works && !hasEnded(l):
			c.Errorf("%s no longer works", l)
		case works && l.canCall():
			for i, node := range l.nodes {
				if now := c.readable(l, node); !slices.Equal(now, l.reads) {
					c.Errorf("%s reads %q on node %d, want %q", l, now, i+1, l.reads)
				}
			}
		}
	}
	for _, l := range c.ofKind(leaseLink) {
		if hasEnded(l) && !c.Failed() {
			c.awaitRemoval(l)
		}
		if _, err := pick(c, l.nodes).Call(c.Context(), "write", "ssh/verify", fields{"otp": l.secret}); (err != nil) != hasEnded(l) {
			c.Errorf("the password of %s: %v", l, err)
		}
	}
}

func (c *chains) awaitRemoval(lease *link) {
	testwait.Eventually(c.T, func() error {
		listed, err := c.operator.Call(c.Context(), "list", "sys/leases/lookup/ssh/creds/r", nil)
		if strings.Contains(string(listed), strings.TrimPrefix(lease.id, "ssh/creds/r/")) {
			return fmt.Errorf("%s is listed", lease)
		}
		if errors.Is(err, client.ErrNotFound) {
			return nil
		}
		return err
	})
}

func (c *chains) end(withdrawn *link, verb, path string, input any) {
	c.call(verb, path, input)
	c.expect(func(l *link) bool { return l.endsWith(withdrawn) })
}

func (c *chains) deleteUser(user *link) {
	c.call("delete", user.id, nil)
	namesake := c.newLink(userLink, nil, nil)
	namesake.name, namesake.id = user.name, user.id
	c.writeUser(namesake)
	if login := c.addLogin(namesake); slices.Contains(login.reads, teamSecret) {
		c.Errorf("%s has the team role of a deleted user", login)
	}
	c.expect(func(l *link) bool { return l.endsWith(user) })
}

// removePolicies removes a policy that allows, and the one that denies.
func (c *chains) removePolicies(from *link) {
	c.call("write", from.id, fields{"token_policies": []string{"maker", "a"}})
	for _, l := range c.where(func(l *link) bool { return l.endsWith(from) }) {
		l.reads = slices.DeleteFunc(l.reads, func(path string) bool { return path == "b" })
	}
	c.expect(func(*link) bool { return false })
}

// status returns the residual targets of an order once it rests. The exit code must agree.
func (c *chains) status(id string) (residual []*conclavev1.OrderTarget) {
	_, err := c.Try("", "breakglass", "status", id, "--wait")
	all, failure := c.orders.Targets(c.Context(), id)
	c.ok(failure)
	residual = slices.DeleteFunc(all, func(t *conclavev1.OrderTarget) bool { return t.Status != order.Residual })
	if exit, _ := errors.AsType[*exec.ExitError](err); (len(residual) == 0) != (err == nil) || err != nil && exit.ExitCode() != 2 {
		c.Fatalf("the order has %d residual targets, and its status returns %v", len(residual), err)
	}
	return residual
}

var revocation = regexp.MustCompile(`run 'conclave (.*)'`)

// order checks the report, and then follows it while a remaining token creates more.
func (c *chains) order(selected *link, selector string, actions ...string) {
	said := c.propose(selector, actions...)
	c.approve(said)
	c.selected = selected
	residual := c.status(said.Id)
	named := c.where(func(l *link) bool {
		return slices.ContainsFunc(residual, func(t *conclavev1.OrderTarget) bool { return t.Id == l.id })
	})
	if len(named) != len(residual) || slices.ContainsFunc(named, func(l *link) bool { return !l.derivesFrom(selected) }) {
		c.Errorf("the order names credentials that do not derive from %s: %v", selected, residual)
	}
	for _, l := range c.where(func(l *link) bool { return l.derivesFrom(selected) && !l.is(roleLink) }) {
		// A batch token is not stored, and a lease is part of its holder.
		isCovered := l.is(batchLink, leaseLink) && slices.ContainsFunc(named, l.endsWith)
		switch isNamed, works := slices.Contains(named, l), c.works(l); {
		case works && l.endsWith(selected):
			c.Errorf("%s still works", l)
		case works != isNamed && !isCovered:
			c.Errorf("%s works: %v, and is residual: %v", l, works, isNamed)
		case works && l.is(tokenLink, certificateLink):
			c.extend(l)
		}
	}
	for round := 0; len(residual) > 0; round, residual = round+1, c.status(said.Id) {
		if round == 2 {
			c.Fatalf("after all revocations, the order has %v", residual)
		}
		for _, t := range residual {
			c.follow(t)
		}
	}
	c.expect(func(l *link) bool { return l.derivesFrom(selected) })
}

// follow runs the command that a residual target names.
func (c *chains) follow(t *conclavev1.OrderTarget) {
	args := strings.Fields(revocation.FindStringSubmatch(t.Detail)[1])
	if strings.HasPrefix(t.Name, "certificate") || strings.HasPrefix(t.Name, "user") {
		args = append(args, "--yes")
	}
	if _, err := c.Try("", args...); err != nil && !strings.Contains(err.Error(), "no such token") { // it has ended with its parent
		c.Error(err)
	}
}
