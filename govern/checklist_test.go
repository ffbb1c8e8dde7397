package govern_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
)

const day = 24 * time.Hour

func setUpChecklist(t *testing.T) *coretest.Stage {
	s := coretest.New(t, coretest.Options{Methods: []engine.Engine{approle.Engine()}}).Unseal()
	s.Write("auth/token/revoke", `{"token": %q}`, s.Init.RootToken)
	s.Write("sys/auth/approle", `{"type": "approle"}`)
	return s
}

func stepOf(s *coretest.Stage, name string) *conclavev1.ChecklistStep {
	all := s.Must(engine.Read, "sys/checklist", new(conclavev1.ChecklistRequest)).(*conclavev1.Checklist).Steps
	return all[slices.IndexFunc(all, func(x *conclavev1.ChecklistStep) bool { return x.Name == name })]
}

// expectChecks checks what a step is missing. The empty text expects it to be done.
func expectChecks(s *coretest.Stage, name, missing string) {
	s.Helper()
	if got := stepOf(s, name); got.Done != (missing == "") || got.Done != (got.Next == "") || !strings.Contains(fmt.Sprint(got.Missing), missing) {
		s.Errorf("want %q: %v", missing, got)
	}
}

// runJob gives a job two minutes of virtual time.
func runJob(s *coretest.Stage, name string) {
	defer s.RunJobs(name)()
	<-time.After(2 * time.Minute)
}

func sendFrom(s *coretest.Stage, address, path, input string) {
	s.Helper()
	r := s.Request(engine.Write, path, &conclavev1.CallRequest{Input: []byte(input)})
	r.Remote = address + ":1"
	if _, err := s.Do(r); err != nil {
		s.Fatal(err)
	}
}

func TestCredentialsFromSeveralNetworks(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	expectChecks(s, "machine-identities", "no service")
	s.Write("auth/approle/role/app", `{"role_id": "app"}`)
	login := fmt.Sprintf(`{"role_id": "app", "secret_id": %q}`, s.Write("auth/approle/role/app/secret-id", "{}")["secret_id"])
	host := s.Certified(&conclavev1.IssueCertificateRequest{Name: "host", Role: conclavev1.Role_ROLE_CLIENT, Policies: []string{"default"}})
	using := func(caller *coretest.Stage) func(string) {
		return func(address string) { sendFrom(caller, address, "sys/capabilities-self", `{"path": "a"}`) }
	}
	for want, send := range map[string]func(string){
		"SecretID":         func(address string) { sendFrom(s, address, "auth/approle/login", login) },
		"token:":           using(s.AppRole("app")),
		"certificate:host": using(host),
		"":                 using(s), // an operator may travel
	} {
		send("192.0.2.1")
		send("192.0.2.2")
		expectChecks(s, "machine-identities", "")
		send("198.51.100.1")
		expectChecks(s, "machine-identities", want)
		s.Node.Clock = s.Node.Clock.Add(7*day + time.Hour)
		expectChecks(s, "machine-identities", "")
	}
	s.LogIn("auth/token/create", `{"policies": ["a"], "period": "1h"}`)
	expectChecks(s, "machine-identities", "renewed forever")
}

func TestSharedCredentialIsRememberedAcrossASeal(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := setUpChecklist(t)
		s.Run()
		service := s.LogIn("auth/token/create", `{"policies": ["a"]}`)
		for _, address := range []string{"192.0.2.1", "[2001:db8::1]"} {
			sendFrom(service, address, "sys/capabilities-self", `{"path": "a"}`)
		}
		runJob(s, "checklist")
		s.Write("sys/seal", "{}")
		<-time.After(time.Second)
		expectChecks(s.Unseal(), "machine-identities", "192.0.2.0/24 and 2001:db8::/64")
	})
}

func TestScansAndAcceptedFindings(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := setUpChecklist(t)
		alice, bob := s.Person("alice"), s.Person("bob")
		s.Write("sys/findings/sources/shop", `{"owner": "web"}`)
		s.Policy("ci", `path "sys/findings/report/*" { capabilities = ["update"] }`)
		s.LogIn("auth/token/create", `{"policies": ["ci"]}`).Write("sys/findings/report/shop", `{"kind": "git"}`)
		runJob(s, "findings")
		expectChecks(s, "ci-scanning", "")
		expectChecks(s, "inventory", "no complete scan")

		alice.Write("sys/findings/report/shop", `{"kind": "git", "complete": true, "findings": [{"class": "token", "place": {"path": "a"}}]}`)
		runJob(s, "findings")
		expectChecks(s, "inventory", "open findings: 1")
		alice.Write("sys/findings/report/shop", `{"kind": "git", "complete": true}`) // deleting the file closes nothing
		runJob(s, "findings")
		id := s.Must(engine.Read, "sys/findings", new(conclavev1.FindingsRequest)).(*conclavev1.Findings).Findings[0].Id
		accept := func(requester, approver *coretest.Stage) {
			requester.Write("sys/findings/accept/"+id, `{"reason": "r", "expires": %q}`, s.Node.Clock.Add(30*day).Format(time.RFC3339))
			expectChecks(s, "inventory", "open findings: 1")
			approver.Write("sys/findings/approve/"+id, "{}")
		}
		accept(bob, alice)
		expectChecks(s, "inventory", "their own reporter")
		accept(alice, bob)
		expectChecks(s, "inventory", "")

		s.Node.Clock = s.Node.Clock.Add(8 * day)
		expectChecks(s, "inventory", "no complete scan")
		expectChecks(s, "ci-scanning", "no scan by a service")
	})
}

func TestOverdueSecret(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	s.Secret("db", "web", "prod")
	s.Write("sys/rotation/policies/all", `{"path": "secret/*", "max_age": "240h"}`)
	expectChecks(s, "rotation", "")
	s.Node.Clock = s.Node.Clock.Add(11 * day)
	expectChecks(s, "rotation", "secret/db is overdue")
}

func TestOnlyProductionCompletesTheEnvironments(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	for name, missing := range map[string]string{"dev": "production", "non-prod": "production", "product-test": "production", "EU-Prod": ""} {
		s.Secret("db", "web", name)
		expectChecks(s, "environments", missing)
	}
}

func TestNamespacesAndQuotedCommands(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	s.Write("sys/namespaces/team", "{}")
	team := *s
	team.Namespace = "team"
	team.Write("sys/mounts/secret", `{"type": "kv-v2"}`)
	team.Secret("it's $HOME", "web", "prod")
	if got, want := stepOf(s, "classify").Next, `conclave kv metadata put 'secret/it'\''s $HOME' --sensitivity LEVEL --namespace team`; got != want {
		t.Errorf("next: %s, want %s", got, want)
	}
	s.Write("sys/namespaces-lock/team", "{}")
	expectChecks(s, "classify", "team is sealed or locked")
}

func TestScheduleAloneDoesNotCompleteTheRotation(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	s.Secret("db", "web", "prod")
	s.Write("sys/rotation/policies/all", `{"path": "secret/*", "max_age": "240h", "paused": true}`)
	expectChecks(s, "rotation", "secret/db has its rotation paused")
	s.Write("sys/rotation/policies/all", `{"paused": false}`)
	s.Must(engine.Write, "secret/data/key", &conclavev1.PutRequest{
		Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"k": "v"}`)}},
		Metadata: &conclavev1.Metadata{Expires: timestamppb.New(s.Node.Clock.Add(day))},
	})
	expectChecks(s, "rotation", "")
	s.Node.Clock = s.Node.Clock.Add(2 * day)
	expectChecks(s, "rotation", "secret/key has expired")
}

func TestAReminderIsNoRotation(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	s.Write("secret/data/db", `{"data": {"password": "example-password-0123456789"}}`)
	s.Write("secret/metadata/db", `{"class": "password"}`)
	for policy, want := range map[string]string{`"rotator": ""`: "rotates 0 of 1", `"rotator": "generate"`: "rotates 1 of 1"} {
		s.Write("sys/rotation/policies/all", `{"path": "secret/db", "class": "password", "max_age": "240h", %s}`, policy)
		if notes := fmt.Sprint(stepOf(s, "rotation").Notes); !strings.Contains(notes, want) {
			t.Errorf("with %s: %s", policy, notes)
		}
	}
}
