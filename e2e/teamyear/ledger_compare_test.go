//go:build accept && linux

package teamyear

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// holders is a report as rows: whether each person or token is certain to have had a value.
type holders map[string]bool

// compare checks each report against the ledger, and against the other reports.
func (y *ledgerYear) compare() {
	y.flush()
	who := oneOf(y, y.members)
	offboarding := y.offboardingOf(who)
	y.compareKnown(who, offboarding)
	y.compareWithRemovals(who, offboarding)
	y.compareWithOrder(who, offboarding)
	for _, app := range ledgerApps {
		y.compareTokens(app)
		for _, name := range ledgerVariables {
			inspected := y.compareVariable(app, name)
			known := knownIn(offboarding, app+"/config", name)
			isCertain, isListed := inspected[who]
			y.expect(!isListed || known != nil, "inspect lists %s for %s %s, but the leaver's report does not: %v", who, app, name, offboarding.Read)
			y.expect(known == nil || known.Uncertain || isCertain, "only the leaver's report is certain that %s knows %s %s", who, app, name)
		}
	}
	y.comparePasswords()
	activity := y.as(lead).Must(engine.Read, "sys/teams/web/activity", new(conclavev1.TeamActivityRequest)).(*conclavev1.TeamActivity)
	y.expect(y.now().Sub(y.lastLoss) > 6*day || mentions(activity.NotCovered, "restore"), "the activity has no gap for the lost period: %q", activity.NotCovered)
}

func (y *ledgerYear) offboardingOf(who string) *conclavev1.MemberReport {
	return y.Must(engine.Write, "sys/access/offboard", &conclavev1.OffboardRequest{Person: "staff:" + who, DryRun: true}).(*conclavev1.MemberReport)
}

func knownIn(report *conclavev1.MemberReport, secret, field string) *conclavev1.KnownSecret {
	for _, k := range report.Read {
		if k.Path == "secret/"+secret && slices.Contains(k.Fields, field) {
			return k
		}
	}
	return nil
}

// subjectOf returns the person or token of the ledger that a report means by a name, or "".
func (y *ledgerYear) subjectOf(shown string) string {
	all := slices.Clone(y.people)
	for _, c := range y.credentials {
		all = append(all, c.name)
	}
	if i := slices.IndexFunc(all, func(name string) bool { return strings.HasSuffix(shown, name) }); i >= 0 {
		return all[i]
	}
	return ""
}

func (y *ledgerYear) hasHad(who, value string) bool {
	return slices.ContainsFunc(y.receipts, func(r receipt) bool { return r.who == who && r.value == value })
}

// isInGap requires a note with the cause that applies to the receipt's secret and time.
func (y *ledgerYear) isInGap(r receipt, notes []string) bool {
	exists := slices.ContainsFunc(y.versions(r.secret), func(v *conclavev1.Version) bool { return v.Version == r.version && !v.Destroyed })
	isOld := y.now().Sub(r.at) >= memory-time.Hour
	inGap := r.isLost && mentions(notes, "a restore") || isOld && mentions(notes, "90 days") || !exists && mentionsGone(notes, r.secret)
	y.saw("holder in a gap", inGap)
	return inGap
}

// compareVariable is the first acceptance test, and the fourth for "env inspect" and "env leaked".
func (y *ledgerYear) compareVariable(app, name string) holders {
	value, inspected, leaked := keyIn(y.stored(app+"/config", 0)[name]), holders{}, holders{}
	details := y.Must(engine.Read, "sys/variables/"+app+"/variables/"+name, new(conclavev1.Nothing)).(*conclavev1.VariableDetails)
	for _, r := range details.Readers {
		who := y.subjectOf(r.Name)
		inspected[who] = inspected[who] || !r.Uncertain
	}
	report := y.Must(engine.Write, "sys/variables/"+app+"/leaked", &conclavev1.LeakRequest{Names: []string{name}, DryRun: true}).(*conclavev1.LeakReport)
	for _, r := range report.Readers {
		who := y.subjectOf(r.Name)
		leaked[who] = leaked[who] || !mentions(report.Notes, "uncertain whether", who)
	}
	delete(inspected, "")
	delete(leaked, "")
	y.expect(maps.Equal(inspected, leaked), "for %s %s, inspect has %v, and the leak report %v", app, name, inspected, leaked)
	for who, isCertain := range inspected {
		y.expect(!isCertain || y.hasHad(who, value), "%s never had %s %s, but is certain in %v", who, app, name, details.Readers)
		y.saw("certain holder", isCertain)
		y.saw("possible holder", !isCertain)
	}
	for _, r := range y.receipts {
		if _, isListed := leaked[r.who]; r.value == value && !isListed {
			y.expect(y.isInGap(r, report.Notes), "the leak report of %s %s omits %+v: %v", app, name, r, report)
		}
		if _, isListed := inspected[r.who]; r.value == value && !isListed {
			y.expect(y.isInGap(r, details.Omitted), "inspect of %s %s omits %+v: %q", app, name, r, details.Omitted)
		}
	}
	return inspected
}

// compareKnown is the first acceptance test for a leaver, who also knows what their tokens read.
func (y *ledgerYear) compareKnown(who string, report *conclavev1.MemberReport) {
	isOwnToken := func(name string) bool {
		return slices.ContainsFunc(y.credentials, func(c *credential) bool { return c.name == name && c.creator == who })
	}
	for _, app := range ledgerApps {
		for _, secret := range []string{app + "/config", app + "/mail"} {
			for field, text := range y.stored(secret, 0) {
				known, value := knownIn(report, secret, field), keyIn(text)
				if !strings.HasSuffix(field, "_KEY") {
					continue
				}
				y.expect(known == nil || known.Uncertain || y.hasHad(who, value), "%s never had %s %s, but their report is certain: %v", who, secret, field, known)
				for _, r := range y.receipts {
					switch {
					case r.value != value:
					case r.who == who:
						y.expect(known != nil || y.isInGap(r, report.NotCovered), "the leaver's report omits %s %s, despite %+v: %v", secret, field, r, report)
					case isOwnToken(r.who):
						y.expect(known != nil || y.isInGap(r, report.NotCovered), "the leaver's report omits %s %s, which their token has read, %+v: %v", secret, field, r, report)
						y.saw("value of a leaver's token", known != nil)
					}
				}
			}
		}
	}
}

// compareWithRemovals is the fourth acceptance test for team admins.
func (y *ledgerYear) compareWithRemovals(who string, offboarding *conclavev1.MemberReport) {
	in := &conclavev1.RemoveTeamMemberRequest{Member: "staff:" + who, DryRun: true}
	whole := y.as(lead).Must(engine.Write, "sys/teams/web/remove", in).(*conclavev1.MemberReport)
	y.expect(fmt.Sprint(whole.Read) == fmt.Sprint(offboarding.Read), "the lead's report has %v, and the operator's %v", whole.Read, offboarding.Read)
	partial := y.as(devLead).Must(engine.Write, "sys/teams/web/remove", in).(*conclavev1.MemberReport)
	for _, k := range offboarding.Read {
		for _, field := range k.Fields {
			isListed := knownIn(partial, strings.TrimPrefix(k.Path, "secret/"), field) != nil
			y.expect(isListed || mentions(partial.NotCovered, "you cannot read"), "an admin of dev gets neither %v nor a gap: %v", k, partial)
			y.expect(!isListed || k.Environment == "dev", "an admin of dev learns of a value in %s", k.Path)
		}
	}
}

// compareWithOrder expects the same created tokens in a leaver's report and in an order's plan.
func (y *ledgerYear) compareWithOrder(who string, offboarding *conclavev1.MemberReport) {
	in := &conclavev1.PlanRequest{Selector: []string{"entity=" + offboarding.EntityId}, Limit: 1000}
	plan := y.Must(engine.Read, "sys/breakglass/plan", in).(*conclavev1.Plan)
	for _, c := range y.credentials {
		if c.creator == who && !c.isInvitation {
			inReport, inPlan := strings.Contains(fmt.Sprint(offboarding.Remains), c.id), strings.Contains(fmt.Sprint(plan.Targets, plan.Exclusions), c.id)
			y.expect(inReport == y.works(c) && inPlan == inReport, "the token %s works: %t, is in the report: %t, and in the plan: %t", c.name, y.works(c), inReport, inPlan)
		}
	}
}

// compareTokens checks the last use and the running programs of each service token.
func (y *ledgerYear) compareTokens(app string) {
	out, err := y.Do(y.Request(engine.Read, "sys/apps/"+app+"/tokens", new(conclavev1.AppRequest)))
	y.ok(err)
	for _, t := range out.(*conclavev1.ServiceTokens).Tokens {
		c := y.credentials[slices.IndexFunc(y.credentials, func(c *credential) bool { return c.id == t.Id })]
		y.expect(c.lastRead.IsZero() || t.LastUse != nil || t.Incomplete, "the token %s has read, but the list says %v", c.name, t)
		for _, p := range y.programs {
			switch isRunning := slices.Contains(t.Running, "host-"+p.id); {
			case p.token != c:
			case p.killed.IsZero():
				y.expect(isRunning, "%s runs, but the list says %v", p.id, t)
				y.saw("running program", true)
			case y.now().Sub(p.killed) > 37*time.Hour && y.now().Sub(y.lastLoss) > 37*time.Hour:
				y.expect(!isRunning, "%s was killed at %v, but the list says %v", p.id, p.killed, t)
				y.saw("silent program", true)
			}
		}
	}
}

// mentionsGone accepts a secret's path, or for a team's report, its service and environment.
func mentionsGone(notes []string, secret string) bool {
	app := path.Dir(strings.TrimPrefix(secret, "secret/"))
	return mentions(notes, "gone", secret) || path.Base(secret) == "config" && mentions(notes, "gone", path.Dir(app)+" ("+path.Base(app)+")")
}
