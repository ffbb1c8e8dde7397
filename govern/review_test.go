package govern_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
)

// stage has a secret of the owner "web", which the policy "db" reads. Alice starts reviews, and Bob
// reviews.
type stage struct {
	*coretest.Stage
	alice, bob *coretest.Stage
	path       string
}

func setUpReview(t *testing.T) *stage {
	s := &stage{Stage: coretest.New(t, coretest.Options{Methods: []engine.Engine{approle.Engine(), userpass.Engine(), coretest.Directory("staff", true)}}).Unseal()}
	s.Write("sys/auth/approle", `{"type": "approle"}`)
	s.Write("sys/auth/staff", `{"type": "staff"}`)
	s.Secret("db", "web", "prod")
	s.Policy("db", `path "secret/data/db" { capabilities = ["read"] }`)
	s.Policy("wide", `path "secret/*" { capabilities = ["read", "update"] }`)
	s.Policy("reviewer", `path "sys/access/reviews*" { capabilities = ["read", "update"] }`)
	s.alice, s.bob = s.Person("alice"), s.Person("bob", "reviewer")
	return s
}

func (s *stage) start() {
	s.path = fmt.Sprint("sys/access/reviews/", s.alice.Write("sys/access/reviews", `{"owner": "WEB", "reviewers": ["alice", "bob"]}`)["id"])
}

func (s *stage) review() *conclavev1.AccessReview {
	return s.Must(engine.Read, s.path, new(conclavev1.Nothing)).(*conclavev1.AccessReview)
}

// decide removes the selected grants, and keeps the others.
func (s *stage) decide(by *coretest.Stage, removes func(*conclavev1.ReviewedGrant) bool) error {
	in := new(conclavev1.AccessReviewDecisions)
	for _, g := range s.review().Grants {
		if removes(g) {
			in.Remove = append(in.Remove, g.Id)
		} else {
			in.Keep = append(in.Keep, g.Id)
		}
	}
	_, err := by.Do(by.Request(engine.Write, s.path+"/decide", in))
	return err
}

func (s *stage) signOff(by *coretest.Stage) error {
	_, err := by.Try(engine.Write, s.path+"/sign-off", fmt.Sprintf(`{"version": %d}`, s.review().Version))
	return err
}

// expect checks that an error has a text. The empty text expects no error.
func (s *stage) expect(err error, text string) {
	s.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		s.Fatalf("got %v, want %q", err, text)
	}
}

func withPolicy(name string) func(*conclavev1.ReviewedGrant) bool {
	return func(g *conclavev1.ReviewedGrant) bool { return slices.Contains(g.Policies, name) }
}

func reads(s *coretest.Stage) bool {
	_, err := s.Try(engine.Read, "secret/data/db", "")
	return err == nil
}

// holders returns a caller for each kind of grant.
func (s *stage) holders() map[string]*coretest.Stage {
	s.Write("auth/approle/role/app", `{"role_id": "app", "token_policies": ["db", "wide", "other"], "token_type": "batch"}`)
	s.Write("auth/token/roles/jobs", `{"allowed_policies": ["db"]}`)
	external := s.Write("identity/group", `{"name": "sre", "type": "external", "policies": ["db"]}`)["id"]
	s.Write("identity/group-alias", `{"name": "sre", "canonical_id": %q, "mount_accessor": %q}`, external, s.JSON(engine.Read, "sys/auth/staff", "")["accessor"])
	all := map[string]*coretest.Stage{
		"role":           s.AppRole("app"),
		"token":          s.LogIn("auth/token/create", `{"policies": ["db"]}`),
		"token role":     s.LogIn("auth/token/create/jobs", "{}"),
		"external group": s.LogIn("auth/staff/login", `{"name": "erin", "member_group_ids": ["sre"]}`),
		"certificate":    s.Person("carol", "db"),
		"entity":         s.Person("dave", "other"),
		"group":          s.Person("gina", "other"),
		"share":          s.Person("sam", "other"),
	}
	s.Write("identity/entity/name/dave", `{"policies": ["db"]}`)
	inner := s.Write("identity/group", `{"name": "inner", "member_entity_ids": [%q]}`, s.JSON(engine.Read, "identity/entity/name/gina", "")["id"])["id"]
	s.Write("identity/group", `{"name": "outer", "policies": ["db"], "member_group_ids": [%q]}`, inner)
	s.Write("sys/sharing/secret/db", `{"with": %q}`, s.JSON(engine.Read, "identity/entity/name/sam", "")["id"])
	return all
}

func TestRemovalsTakeEffectAtSignOff(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	holders, kept := s.holders(), s.Person("kim", "db")
	s.start()
	s.expect(s.decide(s.bob, func(g *conclavev1.ReviewedGrant) bool { return !g.Manual && g.Identity != "certificate:kim" }), "")
	for kind, holder := range holders {
		if !reads(holder) {
			t.Errorf("the %s has no access before the sign-off", kind)
		}
	}
	s.expect(s.signOff(s.bob), "")
	holders["new login"] = s.AppRole("app")
	for kind, holder := range holders {
		if reads(holder) {
			t.Errorf("the %s still has access", kind)
		}
	}
	_, err := s.Try(engine.Write, "auth/token/create/jobs", `{"policies": ["db"]}`)
	s.expect(err, "does not allow")
	if left := fmt.Sprint(s.JSON(engine.Read, "auth/approle/role/app", "")["token_policies"]); left != "[other]" || !reads(kept) {
		t.Errorf("the role has %s, and the kept grant works: %t", left, reads(kept))
	}
}

func TestSignOffNeedsASecondPersonAndAllDecisions(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.start()
	none := withPolicy("none")
	s.expect(s.signOff(s.bob), "without a decision")
	s.expect(s.decide(s.Stage, none), "without an entity")
	s.expect(s.decide(s.Person("carol"), none), "the reviewers are")
	s.expect(s.decide(s.alice, none), "your own")
	s.expect(s.decide(s.bob, none), "")
	s.expect(s.signOff(s.alice), "their own")
	_, err := s.bob.Try(engine.Write, s.path+"/sign-off", `{"version": 1}`)
	s.expect(err, "have changed")
	s.expect(s.signOff(s.bob), "")
	s.expect(s.decide(s.bob, none), "signed off")
	_, err = s.Try(engine.Delete, s.path, "")
	s.expect(err, "signed off")
	if r := s.review(); r.SignedOffBy != "bob" || !strings.Contains(fmt.Sprint(r.NotCovered), "after the review started: 1.") {
		t.Errorf("the review is %v", r)
	}
}

func TestRemovalNeverWidensAccess(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.Write("auth/approle/role/app", `{"token_policies": ["db", "wide"]}`)
	s.start()
	s.expect(s.decide(s.bob, withPolicy("db")), "")
	s.expect(s.signOff(s.bob), "more access")
}

func TestSignOffWaitsForManualRemovals(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.start()
	s.expect(s.decide(s.bob, func(g *conclavev1.ReviewedGrant) bool { return strings.HasPrefix(g.Identity, "token:") }), "")
	s.expect(s.signOff(s.bob), "an operator must remove")
	s.Write("auth/token/revoke", `{"token": %q}`, s.Init.RootToken)
	s.expect(s.signOff(s.bob), "")
}

// Detaching the policy by hand leaves it on the role's tokens.
func TestRemovalRevokesTokensOfAnEditedRole(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.Write("auth/approle/role/app", `{"role_id": "app", "token_policies": ["db"]}`)
	holder := s.AppRole("app")
	s.start()
	s.Write("auth/approle/role/app", `{"token_policies": ["other"]}`)
	s.expect(s.decide(s.bob, withPolicy("db")), "")
	if s.expect(s.signOff(s.bob), ""); reads(holder) {
		t.Error("the token still has access")
	}
}

func TestLastUse(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := setUpReview(t)
		s.Run()
		s.Person("idle", "db")
		for _, holder := range s.holders() {
			reads(holder)
		}
		<-time.After(time.Minute) // nodes report their readers
		s.start()
		for _, g := range s.review().Grants {
			if used := !g.Manual && g.Identity != "certificate:idle"; used != (g.LastUsed != nil) {
				t.Errorf("used: %t, but the grant is %v", used, g)
			}
		}
	})
}

func TestOverdueReviewRaisesOneEventADay(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := setUpReview(t)
		s.start()
		// The job that would deliver the events does not run.
		s.Write("sys/webhooks/w", `{"url": "http://127.0.0.1:1", "allow_loopback": true, "events": ["review.overdue"]}`)
		for _, want := range []struct{ hours, events int }{{13 * 24, 0}, {25, 1}, {1, 1}, {24, 2}} {
			s.Node.Clock = s.Node.Clock.Add(time.Duration(want.hours) * time.Hour)
			stop := s.RunJobs("access-reviews")
			<-time.After(time.Minute)
			stop()
			if hook := s.JSON(engine.Read, "sys/webhooks/w", ""); fmt.Sprint(hook["waiting"]) != fmt.Sprint(want.events) {
				t.Errorf("want %d events: %v", want.events, hook)
			}
		}
		if got := s.review().State; got != "overdue" {
			t.Errorf("the state is %s", got)
		}
	})
}

func TestSignOffNoticesAReissuedCertificate(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.Person("carol", "db")
	s.start()
	s.expect(s.decide(s.bob, withPolicy("db")), "")
	reissued := s.Person("carol", "db")
	s.expect(s.signOff(s.bob), "certificate:carol would keep the policy db")
	s.JSON(engine.Delete, "sys/certificates/"+ca.Serial(reissued.Operator), "")
	s.expect(s.signOff(s.bob), "")
}

func TestCanceledReviewStaysInTheJournal(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.start()
	s.Succeeds(engine.Delete, s.path, struct{}{})
	v, _ := s.Services.Host.View()
	entries, err := journal.Since(v, journal.OfTeam(journal.Control, ""), s.Node.Clock.Add(-time.Hour))
	if err != nil || !strings.Contains(fmt.Sprint(entries), "canceled the access review of WEB") {
		t.Errorf("the journal has %v: %v", entries, err)
	}
}

func TestSignOffNoticesAPromotion(t *testing.T) {
	t.Parallel()
	s := setUpReview(t)
	s.Person("dave", "other")
	s.Write("identity/entity/name/dave", `{"policies": ["db"]}`)
	s.start()
	s.expect(s.decide(s.bob, withPolicy("db")), "")
	s.Write("identity/entity/name/dave", `{"policies": ["wide"]}`)
	s.expect(s.signOff(s.bob), "dave would keep access to secret/db")

	s.Secret("zone", "web", "dev")
	s.Policy("wide", `path "secret/data/zone" { capabilities = ["read"] }`)
	s.expect(s.signOff(s.bob), "")
	if text := fmt.Sprint(s.review().NotCovered); !strings.Contains(text, "dave has") {
		t.Errorf("the new grant is not named: %s", text)
	}
}

// The evidence said "keep" for a token that ended with its role or parent.
func TestSignOffRevokesNoKeptToken(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"token role", "token parent"} {
		s := setUpReview(t)
		s.Write("auth/token/roles/jobs", `{"allowed_policies": ["db", "minter"]}`)
		s.Policy("minter", `path "auth/token/create" { capabilities = ["update"] }`)
		child := s.LogIn("auth/token/create/jobs", `{"display_name": "parent"}`).LogIn("auth/token/create", `{"display_name": "child"}`)
		s.start()
		s.expect(s.decide(s.bob, func(g *conclavev1.ReviewedGrant) bool { return strings.Replace(g.Through, "token-", "", 1) == cause }), "")
		s.expect(s.signOff(s.bob), "would also revoke the kept grant")
		if !reads(child) {
			t.Errorf("removing the %s has revoked a kept token", cause)
		}
		s.expect(s.decide(s.bob, withPolicy("db")), "")
		s.expect(s.signOff(s.bob), "")
	}
}

// A review derived its grants from the existing secrets.
func TestReviewListsTheRolesOfAnEmptyEnvironment(t *testing.T) {
	s := setUpReview(t)
	s.Write("sys/auth/userpass", `{"type": "userpass"}`)
	s.Write("auth/userpass/users/erin", `{"password": "only-for-this-test"}`)
	s.Write("auth/userpass/users/lead", `{"password": "only-for-this-test"}`)
	s.Write("sys/teams/web", `{"admins": ["userpass:erin", "userpass:lead"], "environments": ["prod", "staging"]}`)
	s.start()
	isErins := func(g *conclavev1.ReviewedGrant) bool { return strings.Contains(g.Identity, "erin") }
	s.expect(s.decide(s.bob, isErins), "")
	s.expect(s.signOff(s.bob), "")
	if team := fmt.Sprint(s.JSON(engine.Read, "sys/teams/web", "")); strings.Contains(team, "erin") {
		t.Errorf("erin keeps a role: %s", team)
	}
}
