package follower

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// local is a site in this process. Its methods stop and restart the first node.
type local struct {
	*site
	cluster *devcluster.Cluster
	// stop ends the node once it was restarted.
	stop func()
}

func start(t *testing.T, l *link) local { return startNodes(t, l, 1) }

func startNodes(t *testing.T, l *link, nodes int) local {
	c := clienttest.Start(t, nodes)
	s := &site{Client: clienttest.Connect(t, c.Config), t: t, config: c.Config}
	for _, share := range c.Shares {
		s.shares = append(s.shares, string(share))
	}
	for _, address := range c.Config.Addresses {
		host, _, _ := net.SplitHostPort(address)
		s.peers = append(s.peers, l.to(net.JoinHostPort(host, "8211")))
	}
	return local{s, c, func() {}}
}

// two returns two clusters that are not paired yet.
func two(t *testing.T) (a, b local, l *link) {
	t.Parallel()
	l = newLink(t)
	return start(t, l), start(t, l), l
}

func paired(t *testing.T) (a, b local, l *link) {
	a, b, l = two(t)
	a.put("first", "1")
	b.follow(a.site)
	b.catchesUp()
	return a, b, l
}

func (s *local) halt() {
	s.cluster.StopNode(0)
	s.stop()
}

// restartSealed starts the node again and does not wait for it.
func (s *local) restartSealed() {
	s.halt()
	ctx, stop := context.WithCancel(s.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.cluster.RunNode(ctx, 0) }()
	s.stop = sync.OnceFunc(func() {
		stop()
		if err := <-ended; err != nil {
			s.t.Error(err)
		}
	})
	s.t.Cleanup(s.stop)
}

func (s *local) restart() {
	s.t.Helper()
	s.restartSealed()
	testwait.Eventually(s.t, func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second) // or the SDK waits for a sealed node until the test's time is up
		defer cancel()
		for _, share := range s.shares[:3] {
			if _, err := s.Sys().Unseal(ctx, &conclavev1.UnsealRequest{Share: []byte(share)}); err != nil {
				return err
			}
		}
		_, err := s.Call(ctx, "read", "sys/dr/status", nil)
		return err
	})
}

func (s *site) rekey() {
	s.t.Helper()
	started := s.must("write", "sys/rekey/init", fields{"secret_shares": 3, "secret_threshold": 2, "require_verification": true})
	out := s.agree("sys/rekey/update", started.text("nonce"))
	s.shares = nil
	for _, key := range out["keys"].([]any) {
		s.shares = append(s.shares, key.(string))
	}
	s.agree("sys/rekey/verify", out.text("verification_nonce"))
}

func (s *site) token(path string, in fields) string {
	s.t.Helper()
	out := s.must("write", "auth/token/"+path, in)
	if auth, ok := out["auth"].(fields); ok {
		out = auth
	}
	token := out.text("client_token") + out.text("token")
	if token == "" {
		s.t.Fatalf("no token among %v", slices.Sorted(maps.Keys(out)))
	}
	return token
}

func (s *site) takes(token string, valid bool) {
	s.t.Helper()
	if _, err := s.as(token).try("read", "auth/token/lookup-self", nil); valid && err != nil || !valid && !errors.Is(err, client.ErrUnauthenticated) {
		s.t.Fatalf("a token that is to be valid: %v; the answer: %v", valid, err)
	}
}

func TestSwitchAndFailback(t *testing.T) {
	a, b, _ := paired(t)
	where := a.config.Addresses[0]
	b.refuses(where, "write", "secret/data/x", fields{"data": fields{"v": "x"}})
	b.refuses(where, "read", "secret/data/first", nil)
	b.refuses(where, "write", "sys/rotate", nil)
	a.put("second", "2")
	serial := answer(a.must("read", "sys/certificates", nil)["certificates"].([]any)[0].(fields)).text("serial")
	b.refuses(where, "delete", "sys/certificates/"+serial, nil) // it would come back with the next full copy

	first := b.promote(false)
	b.has("first", "1")
	b.has("second", "2")
	// The primary's operator is one here too, by the same certificate.
	b.with(func(c *client.Config) { c.Certificate, c.Key = a.config.Certificate, a.config.Key }).put("third", "3")
	a.becomes("follower")
	a.refuses(b.config.Addresses[0], "write", "secret/data/x", fields{"data": fields{"v": "x"}})
	if err := b.KV("secret").Purge(t.Context(), "first"); err != nil {
		t.Fatal(err)
	}

	if second := a.promote(false); second.Epoch <= first.Epoch || first.Epoch <= 1 {
		t.Errorf("the epochs are %d and %d", first.Epoch, second.Epoch)
	}
	a.has("first", "")
	a.has("third", "3")
	b.becomes("follower")
	b.catchesUp()
}

// Marks end the tokens that were issued before them. The revisions of the follower say nothing of
// that order, whichever of the two logs is longer.
func TestTokensKeepTheirOrder(t *testing.T) {
	a, b, _ := two(t)
	for i := range 50 {
		a.put("filler", fmt.Sprint(i))
	}
	role := func(s local) { s.must("write", "auth/token/roles/r", fields{"orphan": true}) }
	issue := func(s local, kind string) string {
		return s.token("create/r", fields{"policies": []string{"default"}, "type": kind})
	}
	end := func(s local) {
		s.must("delete", "auth/token/roles/r", nil)
		role(s)
	}
	role(a)
	ended := issue(a, "batch")
	end(a)
	batch, service := issue(a, "batch"), issue(a, "service")
	b.follow(a.site)
	b.catchesUp()
	b.promote(false)
	b.takes(ended, false)
	b.takes(batch, true)
	b.takes(service, true)
	b.takes(a.cluster.RootToken, true)
	b.takes(b.cluster.RootToken, false)

	end(b)
	later := issue(b, "batch")
	a.becomes("follower")
	a.promote(false)
	a.takes(batch, false)
	a.takes(service, false)
	a.takes(later, true)
}

func TestForcedPromotionFences(t *testing.T) {
	a, b, l := paired(t)
	a.put("doomed", "1")
	a.put("hidden", "1")
	revoked := a.token("create", fields{"policies": []string{"default"}})
	b.catchesUp()
	l.cut(false)
	b.await("cut off", func(s status) bool { return s.Problem != "" })
	b.must("write", "sys/dr/promote/attempt", fields{"force": true})
	b.must("delete", "sys/dr/promote/attempt", nil)
	if !b.promote(true).Unfenced {
		t.Error("the new primary does not say that the former one may serve")
	}
	b.refuses("not fenced yet", "delete", "sys/dr/partner", nil)
	// Both begin a second key term, each with keys of its own.
	a.must("write", "sys/rotate", nil)
	b.must("write", "sys/rotate", nil)
	a.put("lost", "a")
	a.must("write", "auth/token/revoke", fields{"token": revoked})
	if err := a.KV("secret").Purge(t.Context(), "doomed"); err != nil {
		t.Fatal(err)
	}
	a.must("delete", "secret/data/hidden", nil) // its record stays, and so it was listed as written
	b.put("kept", "b")

	l.heal()
	a.becomes("fenced")
	b.await("heard", func(s status) bool { return !s.Unfenced })
	listed := a.unreplicated()
	lost, there := listed["secret/lost"]
	tokens := slices.ContainsFunc(slices.Collect(maps.Keys(listed)), func(p string) bool { return strings.HasPrefix(p, "core/tokens/") && listed[p] })
	if _, extra := listed["secret/first"]; !there || lost || !listed["secret/doomed"] || !listed["secret/hidden"] || !tokens || extra {
		t.Errorf("listed, and whether as deleted: %v", listed)
	}
	pages := 0
	for after := ""; pages == 0 || after != ""; pages++ {
		after = a.must("read", "sys/dr/unreplicated", fields{"after": after, "limit": 1}).text("next_after")
	}
	if pages != len(listed) {
		t.Errorf("%d pages of one for %d paths", pages, len(listed))
	}

	l.cut(false)
	a.restart()
	a.becomes("fenced")
	a.refuses(b.config.Addresses[0], "write", "secret/data/x", fields{"data": fields{"v": "x"}})
	a.refuses("fenced", "write", "sys/dr/promote/attempt", nil)
	a.refuses("fenced", "write", "sys/dr/token", nil)
	a.refuses("--discard", "write", "sys/dr/follow", nil)
	a.must("write", "sys/dr/follow", fields{"discard": true})
	l.heal()
	a.catchesUp()
	a.restart() // which opens every record
	a.catchesUp()
	a.promote(false)
	a.has("lost", "")
	a.has("doomed", "1")
	a.has("kept", "b")
}

// A follower that is promoted in the middle of a copy has the former state, and nothing of the
// next.
func TestCopiesAreWholeAndResume(t *testing.T) {
	a, b, l := paired(t)
	big := func(version string) (values []string) {
		for i := range 40 {
			noise := make([]byte, 48<<10)
			_, _ = rand.Read(noise)
			values = append(values, version+base64.StdEncoding.EncodeToString(noise))
			a.put(fmt.Sprint("big/", i), values[i])
		}
		return values
	}
	halfway := func() {
		l.cutAfter(3 << 19) // more than a page, less than all
		testwait.Eventually(t, func() error {
			if !l.isCut() {
				return errors.New("the link has not carried enough")
			}
			return nil
		})
	}
	l.cut(false)
	whole := big("1")
	before := b.status().Received
	halfway()
	l.heal()
	if sent := b.catchesUp().Received - before; sent > 40*(64<<10)*5/4 {
		t.Errorf("%d bytes were taken: the copy began anew after the cut", sent)
	}

	l.cut(false)
	big("2")
	a.restart() // and so it no longer knows what has changed
	halfway()
	b.await("copying", func(s status) bool { return s.Copying })
	b.promote(true)
	for i, value := range whole {
		b.has(fmt.Sprint("big/", i), value)
	}
}

func TestKeysChangeOnBothSides(t *testing.T) {
	a, b, _ := paired(t)
	a.must("write", "sys/rotate", nil)
	a.put("second", "2")
	a.rekey()
	a.put("third", "3")
	b.catchesUp()
	b.rekey()
	a.must("write", "sys/rotate", nil)
	a.put("fourth", "4")
	id := b.must("write", "sys/dr/promote/attempt", nil).text("nonce")
	b.refuses("", "write", "sys/dr/promote/update", fields{"key": a.shares[0], "nonce": id})
	b.agree("sys/dr/promote/update", id)
	b.becomes("primary")
	for path, value := range map[string]string{"first": "1", "second": "2", "third": "3", "fourth": "4"} {
		b.has(path, value)
	}
}

func TestDestroyedKeysLeaveTheFollower(t *testing.T) {
	a, b, _ := paired(t)
	in := func(s local, name string) *site { return s.with(func(c *client.Config) { c.Namespace = name }) }
	for _, name := range []string{"sealed", "deleted"} {
		a.must("write", "sys/namespaces/"+name, nil)
		in(a, name).must("write", "sys/mounts/secret", fields{"type": "kv-v2"})
		in(a, name).put("x", name)
	}
	made := a.must("write", "sys/namespaces-shares/sealed", fields{"shares": 1, "threshold": 1})
	a.must("write", "sys/namespaces-shares/sealed", fields{"confirmation": made.text("confirmation")})
	shares := made["shares"].([]any)
	b.catchesUp()
	before := b.namespaceKeys()
	a.must("write", "sys/namespaces-seal/sealed", nil)
	a.must("delete", "sys/namespaces/deleted", fields{"force": true})
	b.catchesUp()
	if now := b.namespaceKeys(); len(before) != 2 || len(now) != 0 {
		t.Fatalf("the follower had %d keys of namespaces and has %d, not 2 and 0", len(before), len(now))
	}
	testwait.Eventually(t, func() error {
		return filepath.WalkDir(b.cluster.Dir, func(file string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			content, err := os.ReadFile(file)
			for _, value := range before {
				if bytes.Contains(content, value) {
					return fmt.Errorf("%s has a destroyed key", file)
				}
			}
			return err
		})
	})
	b.promote(false)
	if b.must("read", "sys/namespaces/sealed", nil)["sealed"] != true {
		t.Fatal("the namespace is not sealed at the new primary")
	}
	b.must("write", "sys/namespaces-unseal/sealed", fields{"key": shares[0]})
	testwait.Eventually(t, func() error { _, err := in(b, "sealed").try("read", "secret/data/x", nil); return err })
	in(b, "sealed").has("x", "sealed")
}

func TestCancelledSwitch(t *testing.T) {
	a, b, l := paired(t)
	l.cut(false)
	b.agreeToPromotion(false)
	if s := b.status(); s.Role != "follower" || s.Promotion != "planned" {
		t.Fatalf("without the primary: %+v", s)
	}
	b.must("delete", "sys/dr/promote/attempt", nil)
	l.heal()
	b.catchesUp()
	a.put("second", "2")
	if s := b.catchesUp(); s.Role != "follower" || s.Promotion != "" {
		t.Fatalf("after the cancellation: %+v", s)
	}
}

func TestPairing(t *testing.T) {
	a, b, l := two(t)
	c := start(t, l)
	token := func(in fields) fields { return fields{"token": a.must("write", "sys/dr/token", in).text("token")} }
	a.refuses("HOST:PORT", "write", "sys/dr/token", fields{"addresses": []string{"nowhere"}})
	a.must("write", "sys/policies/acl/dr", fields{"policy": `path "sys/dr/*" { capabilities = ["create", "update", "sudo"] }`})
	a.as(a.token("create", fields{"policies": []string{"dr"}})).refuses("requires full access", "write", "sys/dr/token", nil)
	a.refuses("already serving", "write", "sys/dr/promote/attempt", nil)
	b.refuses("pairing token is malformed", "write", "sys/dr/follow", fields{"token": "cvp_AAAA"})
	b.refuses("at least", "write", "sys/dr/config", fields{"max_rate": 1})

	brief, expires := token(fields{"ttl_seconds": 1}), time.Now().Add(time.Second+clockSlack)
	testwait.Eventually(t, func() error {
		if time.Now().Before(expires) {
			return errors.New("the token may be valid")
		}
		return nil
	})
	b.refuses("expired", "write", "sys/dr/follow", brief)
	replaced := token(nil)
	c.must("write", "sys/dr/token", nil)
	b.refuses("pairing key", "write", "sys/dr/follow", token(fields{"addresses": c.peers}))
	valid := fields{"token": a.pairingToken(fields{})}
	b.refuses("pairing key", "write", "sys/dr/follow", replaced)
	a.put("first", "0") // its secrets were named as the cause
	a.refuses("this cluster issued the token", "write", "sys/dr/follow", valid)
	c.put("own", "1")
	c.refuses("has secrets", "write", "sys/dr/follow", valid)
	if err := c.KV("secret").Purge(t.Context(), "own"); err != nil {
		t.Fatal(err)
	}
	b.must("write", "sys/dr/config", fields{"max_rate": 16 << 10})
	b.must("write", "sys/dr/follow", valid)
	c.refuses("used", "write", "sys/dr/follow", valid)
	a.refuses("paired with", "write", "sys/dr/token", nil)
	a.put("first", "1")
	b.catchesUp()

	a.must("delete", "sys/dr/partner", nil)
	a.put("second", "2")
	b.await("refused", func(s status) bool { return strings.Contains(s.Problem, "revoked") })
	b.must("delete", "sys/dr/partner", nil)
	b.refuses("follower", "read", "secret/data/first", nil)
	b.refuses("--discard", "write", "sys/dr/follow", fields{"token": c.must("write", "sys/dr/token", nil).text("token")})
	b.promote(true)
	b.has("first", "1")
	b.has("second", "")
}
