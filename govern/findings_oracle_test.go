package govern_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// randomText matches what differs between two clusters in any case.
var randomText = regexp.MustCompile(`[0-9a-f]{8}[0-9a-f-]*|(cvs|whsec)_[\w+/=-]+`)

// reporterSees reports 1,000 guesses to a cluster that stores a password, and returns the
// reporter's responses on every built-in route, the events of their own webhook, and the number of
// commits.
func reporterSees(t *testing.T, password, rules string) (seen []string, live int) {
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t, coretest.Directory("staff", true)).Unseal()
		s.Store("db", password)
		s.Op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
		s.Policy("reporter", `path "sys/findings/report/repo" { capabilities = ["update"] }`+"\n"+rules)
		token, entity := s.Login("staff", `{"name": "mallory"}`)
		s.Op(engine.Write, "identity/entity/id/"+entity, `{"name": "mallory", "policies": ["reporter"]}`)
		s.Must(engine.Write, "sys/findings/sources/repo", &conclavev1.FindingSource{Owner: "mallory", AutoRotate: true})
		reporter := s.By(token)
		try := func(verb engine.Verb, path, input string) {
			a, err := reporter.As("", verb, path, input)
			text := randomText.ReplaceAllString(fmt.Sprint(verb, " ", path, ": ", a, err), "ID")
			words := strings.Fields(strings.NewReplacer("[", " ", "]", " ").Replace(text)) // findings are in the order of their random IDs
			slices.Sort(words)
			seen = append(seen, strings.Join(words, " "))
		}
		try(engine.Write, "sys/webhooks/theirs", `{"url": "https://hooks.example/", "events": "*"}`)
		try(engine.Write, "sys/webhooks/findings", `{"url": "https://hooks.example/", "events": "finding.*"}`)

		guesses := scenario.FilesReport()
		for i := range 1000 {
			guesses.Findings = append(guesses.Findings, scenario.Found(fmt.Sprint("guess-", i), fmt.Sprint("password-", i)))
		}
		defer s.RunJobs("findings")()
		before := s.Node.Index()
		for _, r := range []*conclavev1.FindingReport{guesses, scenario.FilesReport()} {
			out, err := reporter.Do(reporter.Request(engine.Write, "sys/findings/report/repo", r))
			<-time.After(10 * time.Second)
			seen = append(seen, fmt.Sprint(out, err, s.Node.Index()-before, s.PendingEvents()))
			for _, state := range []string{"all", "live", "unmanaged", "gone"} {
				try(engine.Read, "sys/findings", `{"state": "`+state+`"}`)
			}
			try(engine.Read, "sys/inventory", "")
		}
		live = len(s.Must(engine.Read, "sys/findings", &conclavev1.FindingsRequest{State: "live"}).(*conclavev1.Findings).Findings)

		id := findingAt(s, "guess-500").Id
		try(engine.Write, "sys/findings/close/"+id, `{"reason": "a guess"}`)
		for _, leak := range []string{"open", "closed"} {
			try(engine.Read, "sys/findings", `{"leak": "`+leak+`"}`)
		}
		try(engine.Read, "sys/breakglass/plan", `{"selector": ["finding=`+id+`"], "actions": ["rotate"]}`)
		mounts := maps.Collect(s.Core.BuiltIn())
		for _, mount := range slices.Sorted(maps.Keys(mounts)) {
			for _, r := range mounts[mount].Routes {
				if r.Anonymous || strings.HasSuffix(r.Pattern, "revoke-self") || r.Pattern == "findings" || r.Pattern == "inventory" {
					continue
				}
				for _, name := range []string{id, "repo", "secret/db"} {
					try(r.Verb, strings.TrimSuffix(mount, "/")+"/"+coretest.Fill(r.Pattern, name), "")
				}
			}
		}
		if _, err := reporter.Lookup(); err != nil {
			t.Errorf("the reporter lost their token: %v", err)
		}
	})
	return seen, live
}

func TestReporterLearnsNothingFromGuesses(t *testing.T) {
	t.Parallel()
	for name, rules := range map[string]string{
		"reporter": "",
		"owner who also reads findings and metadata": `
			path "sys/findings" { capabilities = ["read"] }
			path "sys/findings/*" { capabilities = ["read", "update", "list"] }
			path "sys/inventory" { capabilities = ["read"] }
			path "sys/breakglass/plan" { capabilities = ["read", "sudo"] }
			path "sys/webhooks/theirs" { capabilities = ["update", "sudo"] }
			path "sys/webhooks/findings" { capabilities = ["update", "sudo"] }
			path "secret/metadata/*" { capabilities = ["read", "list"] }`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			hit, one := reporterSees(t, "password-500", rules)
			miss, none := reporterSees(t, "password-abc", rules)
			if one != 1 || none != 0 || len(hit) != len(miss) || len(hit) < 300 {
				t.Fatalf("%d and %d guesses are right; there are %d and %d responses", one, none, len(hit), len(miss))
			}
			for i := range hit {
				if hit[i] != miss[i] {
					t.Errorf("with a right guess: %.600s\nwithout: %.600s", hit[i], miss[i])
				}
			}
		})
	}
}

func TestWhoSeesPlacesAndMatches(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, coretest.Directory("staff", true)).Unseal()
	s.Op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
	s.Policy("findings", `path "sys/findings*" { capabilities = ["read", "update"] }
		path "sys/findings/sources/*" { capabilities = ["update", "sudo"] }`)
	s.Policy("secret", `path "secret/data/mine" { capabilities = ["read"] }`)
	s.Policy("sudo", `path "sys/findings" { capabilities = ["read", "sudo"] }`)
	tokens, entities := map[string]string{}, map[string]string{}
	for name, policies := range map[string]string{"owner": "findings", "other": "findings", "reader": "findings,secret", "security": "findings,sudo"} {
		tokens[name], entities[name] = s.Login("staff", `{"name": "`+name+`"}`)
		s.Op(engine.Write, "identity/entity/id/"+entities[name], `{"policies": "`+policies+`"}`)
	}
	s.Op(engine.Write, "identity/group/name/web", `{"member_entity_ids": ["`+entities["owner"]+`"]}`)
	s.AddSource("repo", "web")
	s.Store("mine", "value")
	s.Store("theirs", "value")
	s.Report("repo", scenario.FilesReport(scenario.Found("a", "value")))
	s.SettleFindings()
	for name, want := range map[string]string{"owner": "open repo a 0", "other": "open   0", "reader": "live   1", "security": "live repo a 2"} {
		f := s.By(tokens[name]).Findings()[0]
		if got := fmt.Sprint(f.State, " ", f.Source, " ", f.Place.GetPath(), " ", len(f.Matches)); got != want {
			t.Errorf("%s sees %q, want %q", name, got, want)
		}
	}
	accept := `{"reason": "fine", "expires": "` + s.Node.Now().Add(time.Hour).Format(time.RFC3339) + `"}`
	for path, input := range map[string]string{"accept/" + s.Findings()[0].Id: accept, "sources/repo": `{"owner": "entity:other"}`} {
		if _, err := s.As(tokens["other"], engine.Write, "sys/findings/"+path, input); !fault.Is(err, fault.Denied) {
			t.Errorf("%s by someone who is not the owner: %v", path, err)
		}
	}
	s.By(tokens["owner"]).Op(engine.Write, "sys/findings/accept/"+s.Findings()[0].Id, accept)
}
