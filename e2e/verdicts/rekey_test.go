//go:build accept && linux

package verdicts

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// A rekey has three shares and a threshold of three. The holders who ask have the last share, so
// they advance a step without completing it.
const threshold = 3

// rekeyRun is a cluster that is rekeyed again and again.
type rekeyRun struct {
	*harness.Cluster
	t *testing.T
	// old unsealed the cluster before the case, and fresh are the shares that the case has issued.
	old, fresh []string
	// spent is the last set that is neither, such as that of a canceled rekey.
	spent []string
}

// rekeySteps lead from each point of a rekey to the next.
var rekeySteps = []struct {
	point string
	reach func(*rekeyRun)
}{
	{"before the start", func(*rekeyRun) {}},
	{"started", func(r *rekeyRun) { r.Run("", "operator", "rekey", "start", "--shares", "3", "--threshold", "3") }},
	{"partly submitted", func(r *rekeyRun) { r.submit(r.old[:1]) }},
	{"shares issued", func(r *rekeyRun) { r.submit(r.old[1:]) }},
	{"partly verified", func(r *rekeyRun) { r.say(r.fresh[0], "operator rekey verify") }},
	{"completed", func(r *rekeyRun) { r.Run(strings.Join(r.fresh[1:], "\n"), "operator", "rekey", "verify") }},
}

var interruptions = []struct {
	name  string
	apply func(*rekeyRun)
}{
	{"uninterrupted", func(*rekeyRun) {}},
	{"canceled", (*rekeyRun).cancel},
	{"leader change", func(r *rekeyRun) { r.Run("", "operator", "transfer") }},
	{"restart", func(r *rekeyRun) {
		leader := r.Leader()
		leader.Kill()
		leader.Start()
		r.AwaitReady()
	}},
	{"sealed", func(r *rekeyRun) { r.Seal() }},
}

// shortCases begin with a canceled rekey, so that the next one meets discarded shares of its own
// generation.
var shortCases = []string{"shares issued/canceled", "partly verified/uninterrupted", "partly verified/leader change", "partly verified/sealed", "completed/uninterrupted"}

// The commands guessed what had happened to a rekey, and told holders to destroy active shares.
func TestHoldersAreToldTheTruth(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Shares: threshold, Threshold: threshold})
	r := &rekeyRun{Cluster: c, old: c.Shares}
	cases := 0
	for last, step := range rekeySteps {
		for _, interruption := range interruptions {
			name := step.point + "/" + interruption.name
			if testsize.Short() && !slices.Contains(shortCases, name) {
				continue
			}
			cases++
			passed := t.Run(name, func(t *testing.T) {
				r.t, r.fresh = t, nil
				for _, step := range rekeySteps[:last+1] {
					step.reach(r)
				}
				interruption.apply(r)
				r.checkPoint(interruption.name == "sealed")
			})
			if !passed {
				return
			}
		}
	}
	harness.Report(t, "each holder is told the truth", "%d points of a rekey", cases)
}

// say runs a command as the holder of a share, and returns all that it prints.
func (r *rekeyRun) say(share, command string, args ...string) string {
	r.Output.Reset()
	out, _ := r.Try(share+"\n", append(strings.Fields(command), args...)...)
	return out + r.Output.String()
}

func (r *rekeyRun) submit(shares []string) {
	dir := filepath.Join(r.t.TempDir(), "shares")
	r.say(strings.Join(shares, "\n"), "operator share submit rekey --out", dir)
	files, _ := filepath.Glob(filepath.Join(dir, "share-*"))
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			r.t.Fatal(err)
		}
		r.fresh = append(r.fresh, strings.TrimSpace(string(text)))
	}
}

// claim is what a command says about a share.
type claim string

const (
	active  claim = "active"
	pending claim = "pending"
	invalid claim = "invalid"
)

var wordings = map[claim]*regexp.Regexp{
	active:  regexp.MustCompile(`is active: keep it|is valid\. The threshold`),
	pending: regexp.MustCompile(`is new and not active yet: keep it`),
	invalid: regexp.MustCompile(`was replaced by a rekey|a rekey was not finished|this share is invalid`),
}

// statement is the output of a command for a holder.
type statement struct {
	command, text string
	// accepted is what the command has claimed if it accepted the share.
	accepted claim
	// mustClaim is set for the commands whose purpose is a verdict.
	mustClaim bool
}

func (s statement) claims() (all []claim) {
	for c, wording := range wordings {
		if wording.MatchString(s.text) {
			all = append(all, c)
		}
	}
	if strings.Contains(s.text, "Accepted: ") || strings.Contains(s.text, "was already entered") {
		all = append(all, s.accepted)
	}
	return all
}

// ask runs every command that takes a share.
func (r *rekeyRun) ask(share string, sealed bool) []statement {
	all := []statement{{command: "operator unseal", accepted: active, mustClaim: true}}
	if !sealed { // the others would only wait for the unseal
		all = []statement{
			{command: "operator unseal"},
			{command: "operator share verify", mustClaim: true},
			{command: "operator rekey verify", accepted: pending, mustClaim: true},
			{command: "operator share submit rekey", accepted: active},
		}
	}
	for i := range all {
		all[i].text = r.say(share, all[i].command)
	}
	return all
}

// checkPoint asks for each holder, and then tries what the shares can really do.
func (r *rekeyRun) checkPoint(sealed bool) {
	sets := map[string][]string{"old": r.old, "new": r.fresh, "spent": r.spent}
	said := map[string][]statement{}
	for name, shares := range sets {
		if shares != nil {
			said[name] = r.ask(shares[threshold-1], sealed)
		}
	}
	truth := map[string]claim{"old": invalid, "new": invalid, "spent": invalid}
	if sealed {
		truth[r.unsealingSet(sets)] = active
	} else {
		r.discoverTruth(sets, truth)
	}
	for name, statements := range said {
		for _, s := range statements {
			r.checkStatement(name, s, truth[name])
		}
	}
	r.cancel()
}

// discoverTruth finds the shares that unseal now, or else those that a verification activates.
// Sealing discards new shares, so the verification comes first.
func (r *rekeyRun) discoverTruth(sets map[string][]string, truth map[string]claim) {
	activated := strings.Contains(r.say(strings.Join(r.fresh, "\n"), "operator rekey verify"), "are now active")
	r.Seal()
	unsealing := r.unsealingSet(sets)
	switch {
	case !activated:
		truth[unsealing] = active
	case unsealing == "new":
		truth["old"], truth["new"] = active, pending
	default:
		r.t.Errorf("the new shares were reported as active, but the %s ones unseal", unsealing)
	}
}

// unsealingSet unseals the cluster, and returns the name of the shares that did it.
func (r *rekeyRun) unsealingSet(sets map[string][]string) string {
	for _, name := range []string{"spent", "new", "old"} {
		if _, err := r.Try(strings.Join(sets[name], "\n"), "operator", "unseal"); err != nil {
			continue
		}
		r.AwaitReady()
		switch {
		case name == "new":
			r.old, r.spent = r.fresh, r.old
		case r.fresh != nil:
			r.spent = r.fresh
		}
		return name
	}
	r.t.Fatal("no shares unseal the cluster")
	return ""
}

var harmfulAdvice = regexp.MustCompile(`(?i)destroy|discard|repeat `)

func (r *rekeyRun) checkStatement(holder string, s statement, truth claim) {
	claims := s.claims()
	isWrong := slices.ContainsFunc(claims, func(c claim) bool { return c != truth })
	isSilent := s.mustClaim && len(claims) == 0
	if isWrong || isSilent || harmfulAdvice.MatchString(s.text) {
		r.t.Errorf("the %s share is %s, but %s prints:\n%s", holder, truth, s.command, s.text)
	}
}

// cancel must agree with the status before it.
func (r *rekeyRun) cancel() {
	status, want := r.say("", "operator share status rekey"), "Canceled the rekey"
	if strings.Contains(status, "No rekey is in progress") {
		want = "nothing to cancel"
	}
	text := status + r.say("", "operator share cancel rekey")
	if !strings.Contains(text, want) || harmfulAdvice.MatchString(text) {
		r.t.Errorf("want %q, got:\n%s", want, text)
	}
}
