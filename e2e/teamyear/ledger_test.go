//go:build accept && linux

package teamyear

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// receipt says that a person or token got the bytes of a value, or wrote them.
type receipt struct {
	who, value, secret string
	version            uint32
	at                 time.Time
	// isLost says that a restore or failover has gone back to a state from before it.
	isLost bool
}

// credential is a token or an invitation that a person has created, and therefore knows.
type credential struct {
	name, id, creator, text string
	// app is empty unless it is a service token.
	app          string
	isInvitation bool
	lastRead     time.Time
}

// program runs with a service token until it stops or is killed.
type program struct {
	token  *credential
	id     string
	killed time.Time
}

// ledger is what has happened outside the cluster. No restore or failover changes it.
type ledger struct {
	receipts    []receipt
	credentials []*credential
	programs    []*program
	// people includes the leavers.
	people []string
	// accounts has the password that the database accepts for each user.
	accounts map[string]string
	// lostPasswords were set in a period that the cluster has lost.
	lostPasswords map[string]bool
	lastLoss      time.Time
}

// checkpoint is a state to which the cluster can return.
type checkpoint struct {
	state    *fsm.FSM
	snapshot []byte
	members  []string
	receipts int
}

// ledgerYear plays a year with restores and failovers. It keeps no model of the stored state, which
// rewinds: it reads that from the cluster, and compares the reports with the ledger.
type ledgerYear struct {
	*scenario.Stage
	ledger
	t      *testing.T
	random *rand.Rand
	// members are the admins of the team besides its leads.
	members []string
	who     string
	logins  map[string]*scenario.Stage
	worker  *credential
	saved   checkpoint
	names   int
	seen    map[string]int
	// reported keeps a lasting fault from being reported after every step.
	reported map[string]bool
}

// devLead is an admin only of dev.
const devLead = "devadmin"

var (
	ledgerApps      = []string{"web/orders/dev", "web/orders/prod", "web/refunds/dev", "web/refunds/prod"}
	ledgerVariables = []string{"API_KEY", "MAIL_KEY"}
	// ledgerSituations must occur, or a comparison would have had nothing to find.
	ledgerSituations = []string{
		"certain holder", "possible holder", "holder in a gap", "value of a leaver's token", "credential revoked as advised",
		"running program", "silent program", "abandoned idle password", "password returned", "access beyond the removal",
	}
)

func TestReportsAgreeWithTheLedger(t *testing.T) {
	t.Parallel()
	seed, seen := testsize.Seed(t), map[string]int{}
	for n := range testsize.Rounds(4, 1) {
		coretest.InVirtualTime(t, func(t *testing.T) {
			newLedgerYear(t, rand.New(rand.NewPCG(seed, uint64(n))), seen).play(testsize.Rounds(4, 2))
		})
	}
	required := slices.Clone(ledgerSituations)
	for _, step := range rotationSteps {
		required = append(required, "failover at "+step)
	}
	for _, s := range ledgerSteps {
		required = append(required, s.name)
	}
	for _, name := range required {
		if seen[name] == 0 {
			t.Errorf("%q never occurred", name)
		}
	}
	t.Log(seen)
}

func newLedgerNode(t *testing.T, id string) *scenario.Stage {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	return scenario.NewWithID(t, id, staff, userpass.WeakEngine())
}

func newLedgerYear(t *testing.T, random *rand.Rand, seen map[string]int) *ledgerYear {
	first := newLedgerNode(t, "testcluster").Unseal()
	y := &ledgerYear{
		Stage: first.By(first.Init.RootToken), t: t, random: random, who: lead, seen: seen,
		logins: map[string]*scenario.Stage{}, reported: map[string]bool{},
		ledger: ledger{people: []string{lead, devLead}, accounts: map[string]string{}, lostPasswords: map[string]bool{}},
	}
	y.Write("sys/auth/staff", `{"type": "staff"}`)
	y.Write("sys/auth/userpass", `{"type": "userpass"}`)
	y.Policy("creator", `path "sys/enrollment/invite-new" { capabilities = ["update"] }
		path "auth/token/create*" { capabilities = ["update", "sudo"] }`)
	y.Policy("reader", `path "secret/data/web/*" { capabilities = ["read"] }`)
	y.Write("sys/teams/web", `{"admins": "staff:lead", "environments": ["dev", "prod"]}`)
	y.Write("sys/teams/web/add", `{"member": "staff:%s", "role": "admin", "environments": "dev"}`, devLead)
	y.as(lead).Write("sys/services/web/orders", `{}`)
	y.as(lead).Write("sys/services/web/refunds", `{}`)
	y.flush() // a node's first report reads its audit log
	for _, app := range ledgerApps {
		for _, name := range ledgerVariables {
			y.set(app, name, y.newKey())
		}
	}
	for range 3 {
		y.join()
	}
	y.startSchedule()
	y.save()
	return y
}

// play deals each step from a shuffled deck, which it plays several times.
func (y *ledgerYear) play(decks int) {
	var deck, all []ledgerStep
	for _, s := range ledgerSteps {
		deck = append(deck, slices.Repeat([]ledgerStep{s}, s.weight)...)
	}
	for range decks {
		y.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		all = append(all, deck...)
	}
	for n, s := range all {
		y.Advance(364 * day / time.Duration(len(all)))
		clear(y.logins)
		y.who = oneOf(y, y.members)
		y.confirmPrograms()
		y.pass(90*time.Second, "instances")
		y.Logf("step %d is %q by %s", n, s.name, y.who)
		y.saw(s.name, s.take(y))
		y.compare()
	}
}

func (y *ledgerYear) now() time.Time { return y.Node.Now() }

func (y *ledgerYear) pass(d time.Duration, jobs ...string) {
	defer y.RunJobs(jobs...)()
	<-time.After(d)
}

func (y *ledgerYear) flush() {
	if !y.Services.Readers.HandOver(y.Context()) {
		y.Fatal("the readers were not stored")
	}
}

// as logs a person in, once in a step.
func (y *ledgerYear) as(who string) *scenario.Stage {
	if y.logins[who] == nil {
		token, _ := y.By("").Login("staff", `{"name": "`+who+`", "policies": ["creator"]}`)
		y.logins[who] = y.By(token)
	}
	return y.logins[who]
}

// newName returns one that is part of no other.
func (y *ledgerYear) newName(kind string) string {
	y.names++
	return fmt.Sprintf("%s%04d", kind, y.names)
}

func (y *ledgerYear) newKey() string { return randomKey(y.random) }

// keyIn returns the credential in a value, which can have text around it.
func keyIn(value string) string { return cmp.Or(keyForm.FindString(value), value) }

var keyForm = regexp.MustCompile(`sampling[0-9a-f]{16}`)

// query reads the stored state without leaving a trace.
func (y *ledgerYear) query() *variables.Query {
	v, err := y.Services.Host.View()
	y.ok(err)
	return y.Services.Variables.Exempt(v.Begin(false), y.now(), guard.Bookkeeping)
}

func placeOf(secret string) reference.Place { return reference.Place{Mount: "secret", Path: secret} }

// stored returns the fields of a version, the newest for 0, or nil if it cannot be read.
func (y *ledgerYear) stored(secret string, version uint32) map[string]string {
	s, err := y.query().Open(placeOf(secret), version)
	if err != nil {
		return nil
	}
	return s.Fields
}

func (y *ledgerYear) versions(secret string) []*conclavev1.Version {
	all, err := y.query().Versions(placeOf(secret))
	y.ok(err)
	return all
}

func (y *ledgerYear) newest(secret string) uint32 {
	all := y.versions(secret)
	return all[len(all)-1].Version
}

func (y *ledgerYear) note(who, secret string, version uint32, fields map[string]string) {
	for _, name := range keys(fields) {
		if strings.HasSuffix(name, "_KEY") {
			y.receipts = append(y.receipts, receipt{who: who, value: keyIn(fields[name]), secret: secret, version: version, at: y.now()})
		}
	}
}

func (y *ledgerYear) ok(err error) {
	y.Helper()
	if err != nil {
		y.Fatal(fault.Detail(err))
	}
}

func (y *ledgerYear) saw(situation string, occurred bool) {
	if occurred {
		y.seen[situation]++
	}
}

func (y *ledgerYear) expect(holds bool, format string, args ...any) {
	if !holds && !y.reported[format] {
		y.Helper()
		y.reported[format] = true
		y.Error("MISMATCH: " + fmt.Sprintf(format, args...))
	}
}

func oneOf[T any](y *ledgerYear, all []T) T { return all[y.random.IntN(len(all))] }
