//go:build accept && linux

package teamyear

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// givenAccess is access that a step has given, and later withdraws.
type givenAccess struct {
	what  string
	works func() bool
	// isReviewed selects it in an access review, and withdraw is the other way to withdraw it.
	isReviewed func(*conclavev1.ReviewedGrant) bool
	withdraw   func()
}

func (y *ledgerYear) prodApp() string { return path.Dir(oneOf(y, ledgerApps)) + "/prod" }

func (y *ledgerYear) addGuest(role, environments string) string {
	name := y.newName("person")
	y.as(lead).Write("sys/teams/web/add", `{"role": %q, "member": "staff:%s", "environments": %q}`, role, name, environments)
	y.people = append(y.people, name)
	return name
}

func (y *ledgerYear) reads(who, app string) bool {
	return y.read(y.as(who), who, "", app+"/config", 0)
}

func (y *ledgerYear) removeFrom(by, who, environment string) *conclavev1.MemberReport {
	in := &conclavev1.RemoveTeamMemberRequest{Member: "staff:" + who, Environments: []string{environment}}
	return y.as(by).Must(engine.Write, "sys/teams/web/remove", in).(*conclavev1.MemberReport)
}

// leaveOneEnvironment removes a person from dev who has read prod with a share or a role.
func (y *ledgerYear) leaveOneEnvironment() bool {
	for _, how := range []string{"share", "role", "former role"} {
		who, app := y.addGuest("developer", "dev"), y.prodApp()
		if how == "share" {
			y.as(lead).Write("sys/sharing/secret/"+app+"/config", `{"with": "staff:%s"}`, who)
		} else {
			y.as(lead).Write("sys/teams/web/add", `{"role": "viewer", "member": "staff:%s", "environments": "prod"}`, who)
		}
		y.expect(y.reads(who, app), "%s cannot read %s with a %s", who, app, how)
		if how == "former role" {
			y.removeFrom(lead, who, "prod")
		}
		y.flush()
		in := &conclavev1.RemoveTeamMemberRequest{Member: "staff:" + who, DryRun: true}
		partial := y.as(devLead).Must(engine.Write, "sys/teams/web/remove", in).(*conclavev1.MemberReport)
		y.expect(mentions(partial.NotCovered, "prod"), "the report of an admin of dev does not say that it omits prod: %q", partial.NotCovered)

		report := y.removeFrom(lead, who, "dev")
		y.compareKnown(who, report)
		stillReads := y.reads(who, app)
		y.expect(stillReads == strings.Contains(fmt.Sprint(report.Remains), "prod"), "%s reads prod with a %s: %t, but the report has %v", who, how, stillReads, report.Remains)
		y.saw("access beyond the removal", stillReads)
		if how == "role" {
			y.removeFrom(lead, who, "prod")
		}
	}
	return true
}

// giveGrants gives access to prod in each way that an admin has.
func (y *ledgerYear) giveGrants() []givenAccess {
	app := y.prodApp()
	viewer, guest, token := y.addGuest("viewer", "prod"), y.addGuest("viewer", "dev"), y.createServiceToken(lead, app)
	share := "sys/sharing/secret/" + app + "/config"
	y.as(lead).Write(share, `{"with": "staff:%s"}`, guest)
	return []givenAccess{{
		what: "role", works: func() bool { return y.reads(viewer, app) },
		isReviewed: func(g *conclavev1.ReviewedGrant) bool { return g.GetName() == "staff:"+viewer },
		withdraw:   func() { y.removeFrom(lead, viewer, "prod") },
	}, {
		what: "share", works: func() bool { return y.reads(guest, app) },
		isReviewed: func(g *conclavev1.ReviewedGrant) bool { return g.GetName() == "staff:"+guest },
	}, {
		what: "service token", works: func() bool { return y.works(token) },
		isReviewed: func(g *conclavev1.ReviewedGrant) bool { return g.Through == "token "+token.name },
		withdraw:   func() { y.as(lead).Op(engine.Delete, "sys/apps/"+app+"/tokens/"+token.id, "") },
	}}
}

// review removes the grants, and keeps all others.
func (y *ledgerYear) review(grants []givenAccess) {
	y.Policy("reviewer", `path "sys/access/reviews*" { capabilities = ["read", "update", "sudo"] }`)
	author, _ := y.By("").Login("staff", `{"name": "author", "policies": ["reviewer"]}`)
	reviewer, _ := y.By("").Login("staff", `{"name": "reviewer", "policies": ["reviewer"]}`)
	r := y.By(author).Must(engine.Write, "sys/access/reviews", &conclavev1.StartAccessReviewRequest{Owner: "web", Reviewers: []string{"staff:reviewer"}}).(*conclavev1.AccessReview)
	in := new(conclavev1.AccessReviewDecisions)
	for _, g := range r.Grants {
		if !g.Manual && slices.ContainsFunc(grants, func(x givenAccess) bool { return x.isReviewed(g) }) {
			in.Remove = append(in.Remove, g.Id)
		} else {
			in.Keep = append(in.Keep, g.Id)
		}
	}
	y.By(reviewer).Must(engine.Write, "sys/access/reviews/"+r.Id+"/decide", in)
	y.By(reviewer).Write("sys/access/reviews/"+r.Id+"/sign-off", `{"version": 2}`)
}

// statedWithdrawals returns the requests that the node's audit log has for a replay.
func (y *ledgerYear) statedWithdrawals() (all []*conclavev1.SnapshotChange) {
	_, err := audit.ReadAnyAsOf(y.AuditDir, time.Time{}, func(_, _ string, r *audit.Record) error {
		for _, f := range r.Fields {
			if f.Name == withdrawal.Field {
				for line := range strings.SplitSeq(f.Value, "\n") {
					all = append(all, withdrawal.Change(line, "", r.Mount))
				}
			}
		}
		return nil
	})
	y.ok(err)
	return all
}

func (y *ledgerYear) isLeaked(app, name string) bool {
	return y.Must(engine.Read, "sys/variables/"+app+"/variables/"+name, new(conclavev1.Nothing)).(*conclavev1.VariableDetails).Leaked != nil
}

// loseWithdrawals loses withdrawals and a leak mark in a failover, and replays them.
func (y *ledgerYear) loseWithdrawals() bool {
	began, app, leaked := y.now(), y.prodApp(), strings.ToUpper(y.newName("token_"))
	setLeaked := func() {
		y.as(lead).Write("sys/variables/"+app, `{"set": [{"name": %q, "value": %q}]}`, leaked, y.newKey())
	}
	setLeaked()
	y.as(lead).Write("sys/variables/"+app, `{"set": [{"name": "OTHER_TOKEN", "value": %q}]}`, y.newKey())
	reviewed := y.giveGrants()
	direct := slices.DeleteFunc(y.giveGrants(), func(g givenAccess) bool { return g.withdraw == nil })
	all := slices.Concat(reviewed, direct)
	y.save()
	before := len(y.statedWithdrawals())

	y.review(reviewed)
	for _, g := range direct {
		g.withdraw()
	}
	y.as(lead).Write("sys/variables/"+app+"/leaked", `{"names": [%q]}`, leaked)
	setLeaked()
	for _, g := range all {
		y.expect(!g.works(), "a withdrawn %s works", g.what)
	}
	lost := y.statedWithdrawals()[before:]

	y.failOver()
	for _, g := range all {
		y.expect(g.works(), "the failover has not lost the withdrawal of a %s", g.what)
	}
	replay := y.Must(engine.Write, "sys/lost-writes/replay", &conclavev1.ReplayLostWritesRequest{Changes: lost})
	for _, g := range direct {
		y.expect(!g.works(), "a %s works after the replay: %v", g.what, replay)
	}
	for _, g := range reviewed {
		y.expect(!g.works(), "a "+g.what+" that a review has removed works after the replay: %v", replay)
	}
	y.expect(y.isLeaked(app, leaked), "the leaked value of %s is current and unmarked after the replay: %v", leaked, replay)
	y.expect(!y.isLeaked(app, "OTHER_TOKEN"), "the replay has marked another variable: %v", replay)
	setLeaked()
	y.compareWithPack(began, leaked, y.people[len(y.people)-2])
	y.as(lead).Write("sys/variables/"+app, `{"unset": [%q, "OTHER_TOKEN"]}`, leaked)
	y.save()
	return true
}

// compareWithPack follows the loss, a leak and a leaver through an evidence pack.
func (y *ledgerYear) compareWithPack(since time.Time, leaked, leaver string) {
	pack := packOf(y.Stage, "soc2", since.Add(-time.Second))
	file := func(name string) string {
		text, err := fs.ReadFile(pack, "items/"+name)
		y.ok(err)
		return string(text)
	}
	revocation, controls := file("revocation.json"), file("changes/controls.csv")
	y.expect(strings.Contains(revocation, "has lost"), "the pack's revocation item omits the lost period: %s", revocation)
	y.expect(strings.Contains(controls, "replaced the leaked value of "+leaked), "the pack lacks the end of a leak: %s", controls)
	for _, table := range []string{"changes/members.csv", "authentication/entities.csv"} {
		y.expect(strings.Contains(file(table), "staff:"+leaver), table+" does not name staff:%s", leaver)
	}
}
