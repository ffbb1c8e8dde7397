//go:build accept && linux

package teamyear

import (
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

type ledgerStep struct {
	name   string
	weight int
	// take returns false if the step is not possible now.
	take func(*ledgerYear) bool
}

var ledgerSteps = []ledgerStep{
	{"set", 4, func(y *ledgerYear) bool { return y.set(oneOf(y, ledgerApps), oneOf(y, ledgerVariables), y.newKey()) }},
	{"paste", 4, (*ledgerYear).paste},
	{"edit the text around a key", 2, (*ledgerYear).editText},
	{"read", 4, func(y *ledgerYear) bool { return y.read(y.as(y.who), y.who, "", y.anyConfig(), 0) }},
	{"read earlier versions", 3, (*ledgerYear).readEarlier},
	{"read wrapped", 1, (*ledgerYear).readWrapped},
	{"releases", 1, (*ledgerYear).releases},
	{"delete a version", 1, func(y *ledgerYear) bool { return y.endVersion("delete") }},
	{"destroy a version", 1, func(y *ledgerYear) bool { return y.endVersion("destroy") }},
	{"start a program", 2, (*ledgerYear).startProgram},
	{"kill a program", 2, (*ledgerYear).killProgram},
	{"stop a program", 1, (*ledgerYear).stopProgram},
	{"read with a token", 2, (*ledgerYear).readWithToken},
	{"leave", 2, (*ledgerYear).leave},
	{"leave one environment", 1, (*ledgerYear).leaveOneEnvironment},
	{"lose withdrawals", 1, (*ledgerYear).loseWithdrawals},
	{"rotate and roll back", 1, (*ledgerYear).rollBackPassword},
	{"leak the password", 1, func(y *ledgerYear) bool { return y.rotate(true) }},
	{"write metadata", 1, (*ledgerYear).writeMetadata},
	{"end overlap", 1, (*ledgerYear).endOverlap},
	{"restore a password", 1, (*ledgerYear).restorePassword},
	{"save a snapshot", 1, func(y *ledgerYear) bool { y.save(); return true }},
	{"restore in place", 1, (*ledgerYear).restoreInPlace},
	{"restore into a new cluster", 1, (*ledgerYear).restoreIntoNewCluster},
	{"fail over", 4, (*ledgerYear).failOverDuringRotation},
}

func (y *ledgerYear) anyConfig() string { return oneOf(y, ledgerApps) + "/config" }

func (y *ledgerYear) join() {
	name := y.newName("member")
	y.as(lead).Write("sys/teams/web/add", `{"role": "admin", "member": "staff:%s", "environments": "dev,prod"}`, name)
	y.members, y.people = append(y.members, name), append(y.people, name)
}

func (y *ledgerYear) set(app, name, value string) bool {
	if y.stored(app+"/config", 0)[name] == value {
		return false
	}
	y.as(y.who).Write("sys/variables/"+app, `{"set": [{"name": %q, "value": %q}]}`, name, value)
	y.note(y.who, app+"/config", y.newest(app+"/config"), map[string]string{name: value})
	return true
}

// paste stores a value that somebody has had recently, anywhere.
func (y *ledgerYear) paste() bool {
	recent := y.receipts[max(len(y.receipts)-20, 0):]
	return y.set(oneOf(y, ledgerApps), oneOf(y, ledgerVariables), oneOf(y, recent).value)
}

// editText replaces no credential.
func (y *ledgerYear) editText() bool {
	app, name := oneOf(y, ledgerApps), oneOf(y, ledgerVariables)
	key := y.newKey()
	y.set(app, name, fmt.Sprintf(oneOf(y, []string{`{"region": "us", "api_key": %q}`, `%q`}), key))
	y.who = lead
	return y.set(app, name, fmt.Sprintf(`{"region": "eu", "api_key": %q}`, key))
}

func (y *ledgerYear) read(as *scenario.Stage, who, instance, secret string, version uint32) bool {
	r := as.Request(engine.Read, "secret/data/"+secret, &conclavev1.GetRequest{Version: version})
	r.Instance = instance
	out, err := as.Do(r)
	if err != nil {
		return false
	}
	got := out.(*conclavev1.GetResponse)
	y.note(who, secret, got.Version.Version, dotenv.Fields(got.Value.GetObject()))
	return true
}

// readEarlier reads the newest version and then older ones, but not those between them.
func (y *ledgerYear) readEarlier() bool {
	secret := y.anyConfig()
	for i, v := range slices.Backward(y.versions(secret)) {
		if i%2 == len(y.versions(secret))%2 || y.random.IntN(3) == 0 {
			continue
		}
		y.read(y.as(y.who), y.who, "", secret, v.Version)
	}
	return true
}

func (y *ledgerYear) readWrapped() bool {
	secret, own := y.anyConfig(), y.as(y.who)
	r := own.Request(engine.Read, "secret/data/"+secret, new(conclavev1.GetRequest))
	r.WrapTTL = time.Minute
	_, err := own.Do(r)
	y.ok(err)
	y.note(y.who, secret, y.newest(secret), y.stored(secret, 0))
	return true
}

// releases displaces the versions that no variable's history keeps.
func (y *ledgerYear) releases() bool {
	app := oneOf(y, ledgerApps)
	for range retained + 1 {
		y.as(lead).Write("sys/variables/"+app, `{"set": [{"name": "RELEASE", "value": "%d"}]}`, y.random.IntN(1e6))
	}
	return true
}

func (y *ledgerYear) endVersion(how string) bool {
	secret := y.anyConfig()
	all := y.versions(secret)
	y.Write("secret/"+how+"/"+secret, `{"versions": [%d]}`, oneOf(y, all[:len(all)-1]).Version)
	return true
}

func (y *ledgerYear) createServiceToken(creator, app string) *credential {
	c := &credential{name: y.newName("token"), creator: creator, app: app}
	created := y.as(creator).Must(engine.Write, "sys/apps/"+app+"/tokens", &conclavev1.CreateServiceTokenRequest{Name: c.name}).(*conclavev1.ServiceToken)
	c.id, c.text = created.Id, created.GetService()[strings.LastIndex(created.GetService(), ".")+1:]
	y.credentials = append(y.credentials, c)
	return c
}

func (y *ledgerYear) createOrphanToken() {
	c := &credential{name: y.newName("token"), creator: y.who}
	in := &conclavev1.CreateTokenRequest{Policies: []string{"reader"}, DisplayName: c.name}
	created := y.as(y.who).Must(engine.Write, "auth/token/create-orphan", in).(*conclavev1.LoginResponse)
	c.id, c.text = created.Accessor, created.Token
	y.credentials = append(y.credentials, c)
}

// invite gives the invited person a role, or leaves that for later.
func (y *ledgerYear) invite(givesRole bool) {
	c := &credential{name: y.newName("guest"), creator: y.who, isInvitation: true}
	created := y.as(y.who).Must(engine.Write, "sys/enrollment/invite-new", &conclavev1.InviteNewPersonRequest{Name: c.name}).(*conclavev1.EnrollmentToken)
	c.id, c.text = created.Id, created.Token
	y.credentials = append(y.credentials, c)
	if givesRole {
		y.as(y.who).Write("sys/teams/web/add", `{"member": "userpass:%s", "role": "developer", "environments": "prod"}`, c.name)
	}
}

func (y *ledgerYear) works(c *credential) bool {
	if c.isInvitation {
		guest := y.By("")
		_, err := guest.Do(guest.Request(engine.Write, "sys/enrollment/accept", &conclavev1.AcceptInvitationRequest{Token: c.text, Check: true}))
		return err == nil
	}
	_, err := y.By(c.text).Lookup()
	return err == nil
}

// readWithToken reads a secret of the token's directory that is not its config.
func (y *ledgerYear) readWithToken() bool {
	c := y.createServiceToken(y.who, oneOf(y, ledgerApps))
	secret, key := c.app+"/mail", y.newKey()
	y.as(lead).Write("secret/data/"+secret, `{"data": {"SMTP_KEY": %q}}`, key)
	y.note(lead, secret, y.newest(secret), map[string]string{"SMTP_KEY": key})
	c.lastRead = y.now()
	return y.read(y.By(c.text), c.name, "", secret, 0)
}

func (y *ledgerYear) startProgram() bool {
	p := &program{token: y.createServiceToken(y.who, oneOf(y, ledgerApps)), id: y.newName("program")}
	y.programs = append(y.programs, p)
	y.confirmPrograms()
	return true
}

// confirmPrograms lets each live program take and confirm the newest version.
func (y *ledgerYear) confirmPrograms() {
	for _, p := range y.programs {
		own, config := y.By(p.token.text), p.token.app+"/config"
		if p.killed.IsZero() && y.read(own, p.token.name, p.id, config, 0) {
			own.ConfirmAs(p.id, config, y.newest(config))
			p.token.lastRead = y.now()
		}
	}
}

func (y *ledgerYear) killProgram() bool {
	y.startProgram()
	y.programs[len(y.programs)-1].killed = y.now()
	y.Advance(2 * day)
	clear(y.logins)
	y.confirmPrograms()
	return true
}

func (y *ledgerYear) stopProgram() bool {
	y.startProgram()
	last := len(y.programs) - 1
	y.By(y.programs[last].token.text).Op(engine.Delete, "sys/instances/"+y.programs[last].id, "")
	y.programs = y.programs[:last]
	return true
}

// leave lets a member create credentials, and use one, just before they leave.
func (y *ledgerYear) leave() bool {
	y.readWithToken()
	y.createOrphanToken()
	y.invite(true)
	y.invite(false)
	var report *conclavev1.MemberReport
	if y.seen["leave"]%2 == 0 {
		report = y.as(lead).Must(engine.Write, "sys/teams/web/remove", &conclavev1.RemoveTeamMemberRequest{Member: "staff:" + y.who}).(*conclavev1.MemberReport)
	} else {
		report = y.Must(engine.Write, "sys/access/offboard", &conclavev1.OffboardRequest{Person: "staff:" + y.who}).(*conclavev1.MemberReport)
	}
	y.compareKnown(y.who, report)
	y.followAdvice(report)
	y.compareKnown(y.who, y.offboardingOf(y.who)) // the reads of a revoked token stay
	y.members = slices.DeleteFunc(y.members, func(name string) bool { return name == y.who })
	y.join()
	return true
}

func (y *ledgerYear) save() {
	y.flush()
	y.saved = checkpoint{fsm.New(fsm.Options{Logger: slog.New(slog.DiscardHandler)}), y.Snapshot(), slices.Clone(y.members), len(y.receipts)}
	scenario.CopyState(y, y.Node.FSM, y.saved.state)
}

func (y *ledgerYear) restoreInPlace() bool {
	y.MustRestore(new(snapshot.Request), y.saved.snapshot)
	return true
}

// restoreIntoNewCluster loses all tokens and all records of readers.
func (y *ledgerYear) restoreIntoNewCluster() bool {
	y.save()
	next := newLedgerNode(y.t, y.newName("cluster"))
	next.Advance(y.now().Sub(next.Node.Now()))
	next.Unseal().By(next.Init.RootToken).MustRestore(&snapshot.Request{Shares: y.Init.Shares}, y.saved.snapshot)
	y.continueOn(next, 0)
	y.save()
	return true
}

// failOver continues on another node, which has the saved state.
func (y *ledgerYear) failOver() {
	next := newLedgerNode(y.t, "testcluster")
	next.Advance(y.now().Sub(next.Node.Now()))
	next.Node.Adopt(y.saved.state.State().Index())
	scenario.CopyState(y, y.saved.state, next.Node.FSM)
	next.Init, next.Operator = y.Init, y.Operator
	loss := hold.Loss{LostWrites: &conclavev1.LostWrites{Cause: "promotion"}, Hold: "a promotion", Epoch: y.Node.FSM.State().Epoch() + 1}
	txn, err := hold.BeginTimeline(next.Node.FSM.State(), loss, y.now())
	y.ok(err)
	_, err = next.Node.Propose(y.Context(), txn)
	y.ok(err)
	y.continueOn(next.Unseal(), y.saved.receipts)
}

func (y *ledgerYear) continueOn(next *scenario.Stage, keptReceipts int) {
	next = next.By(next.Init.RootToken)
	next.Op(engine.Write, "sys/hold/confirm", "")
	y.Stage, y.members, y.lastLoss = next, slices.Clone(y.saved.members), y.now()
	clear(y.logins)
	for i := keptReceipts; i < len(y.receipts); i++ {
		y.receipts[i].isLost = true
	}
	for _, password := range y.accounts {
		y.lostPasswords[password] = !slices.Contains(y.storedPasswords(), password)
	}
	y.flush()
	y.confirmPrograms()
}

// adviceForms are the commands that revoke a credential, with the requests that they send.
var adviceForms = map[string]func(y *ledgerYear, c *credential){
	"'conclave env token revoke {id} --service {service} --env {environment}'": func(y *ledgerYear, c *credential) {
		y.Op(engine.Delete, "sys/apps/"+c.app+"/tokens/"+c.id, "")
	},
	"'conclave token revoke {id}'": func(y *ledgerYear, c *credential) {
		y.Write("auth/token/revoke-accessor", `{"accessor": %q}`, c.id)
	},
	"'conclave enroll token revoke {id}'": func(y *ledgerYear, c *credential) { y.Op(engine.Delete, "sys/enrollment/tokens/"+c.id, "") },
}

// followAdvice requires a command for each credential of the leaver that still works.
func (y *ledgerYear) followAdvice(report *conclavev1.MemberReport) {
	for _, c := range y.credentials {
		if c.creator != y.who || !y.works(c) {
			continue
		}
		fill := strings.NewReplacer("{id}", c.id, "{service}", path.Dir(c.app), "{environment}", path.Base(c.app))
		for form, run := range adviceForms {
			if strings.Contains(fmt.Sprint(report.Remains), fill.Replace(form)) {
				run(y, c)
				y.saw("credential revoked as advised", true)
			}
		}
		if c.isInvitation {
			y.expect(!y.works(c), "the invitation %s of the leaver %s works after the advice: %v", c.id, y.who, report.Remains)
		} else {
			y.expect(!y.works(c), "the token %s of the leaver %s works after the advice: %v", c.id, y.who, report.Remains)
		}
	}
}
