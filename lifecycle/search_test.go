package lifecycle_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type stage struct{ *coretest.Stage }

func newStage(t *testing.T) stage { return stage{coretest.New(t, coretest.Options{}).Unseal()} }

func (s stage) put(name, owner, environment string) {
	s.JSON(engine.Write, "secret/data/"+name, fmt.Sprintf(`{"data": {"key": %q}}`, s.Node.Clock))
	s.JSON(engine.Write, "secret/metadata/"+name, fmt.Sprintf(`{"owner": %q, "environment": %q}`, owner, environment))
}

func (s stage) as(rules string) stage {
	s.Must(engine.Write, "sys/policies/acl/p", &conclavev1.WritePolicyRequest{Policy: rules})
	other := *s.Stage
	other.Operator = nil
	other.Bearer = s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"p"}}).(*conclavev1.LoginResponse).Token
	return stage{&other}
}

// find reads all pages.
func (s stage) find(query, order string) (all []*conclavev1.FoundCredential) {
	for in := (&conclavev1.FindRequest{Query: query, Order: order, Limit: 2}); ; {
		out := s.Must(engine.Read, "sys/search", in).(*conclavev1.FindResponse)
		if all, in.After = append(all, out.Credentials...), out.GetNextAfter(); in.After != "" {
			continue
		}
		if int(out.Total) != len(all) {
			s.Errorf("%q has %d matches and a total of %d", query, len(all), out.Total)
		}
		return all
	}
}

func (s stage) finds(query, order, want string) {
	s.Helper()
	var got []string
	for _, c := range s.find(query, order) {
		got = append(got, strings.TrimPrefix(c.Path, "secret/"))
	}
	if strings.Join(got, " ") != want {
		s.Errorf("%q finds %q, want %q", query, got, want)
	}
}

func (s stage) rejects(in *conclavev1.FindRequest, kind fault.Kind) {
	s.Helper()
	if _, err := s.Do(s.Request(engine.Read, "sys/search", in)); !fault.Is(err, kind) {
		s.Errorf("%v fails with %v, want %v", in, err, kind)
	}
}

func TestQueriesAndPermissions(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.put("a/DB", "Shop, Inc", "prod")
	s.put("a/b/mail", "", "dev")
	s.put("ab", "Bank", "prod")
	for query, want := range map[string]string{
		"db": "a/DB", "PROD bank": "ab", `owner:"shop, inc",bank`: "a/DB ab", "in:secret/a": "a/DB a/b/mail", "is:no-owner": "a/b/mail",
		"env:pro": "", "mail env:": "a/b/mail", "kind:issuer": "",
	} {
		s.finds(query, "", want)
	}
	s.finds("", "owner", "a/b/mail ab a/DB")
	for _, in := range []*conclavev1.FindRequest{{Query: "is:x"}, {Query: "due:soon"}, {Query: strings.Repeat("a ", 33)}, {Order: "x"}, {After: "x"}} {
		s.rejects(in, fault.Invalid)
	}

	rule := func(path, capability string) string {
		return fmt.Sprintf("path %q { capabilities = [%q] }\n", path, capability)
	}
	for _, c := range [][2]string{
		{rule("secret/data/*", "read"), ""},
		{rule("secret/metadata/a*", "read") + rule("secret/metadata/a/b/*", "deny"), "a/DB ab"},
		{rule("+/+/+/b/*", "read"), "a/b/mail"},
		{"environment = \"dev\"\n" + rule("secret/*", "read"), "a/b/mail"},
		{rule("secret/metadata", "list"), "ab"},
		{rule("secret/metadata/a/", "list"), "a/DB"},
	} {
		s.as(c[0]).finds("", "", c[1])
	}
	lister := s.as(rule("secret/*", "list"))
	lister.finds("is:no-policy", "", "")
	if c := lister.find("", "")[0]; c.Changed != nil || c.Statuses != nil {
		t.Errorf("listing shows %v", c)
	}
	for _, path := range []string{"sys/search", "sys/inventory", "sys/rotation/report"} {
		s.as(rule(path, "deny")).rejects(new(conclavev1.FindRequest), fault.Denied)
	}
	lister.Bearer = ""
	lister.rejects(new(conclavev1.FindRequest), fault.Unauthenticated)
}

func TestPermissionsAgreeWithTheInventory(t *testing.T) {
	t.Parallel()
	s, random := newStage(t), rand.New(rand.NewPCG(testsize.Seed(t), 0))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	for _, name := range []string{"a", "a/a", "a/b", "a/b/a", "ab", "b", "b/a", "b/b"} {
		s.put(name, "", pick("", "dev", "prod"))
	}
	for range testsize.Rounds(3000, 300) {
		rules := pick("", "", "environment = \"dev\"\n")
		for _, capability := range []string{"read", pick("read", "update", "deny")} {
			path := pick("secret/metadata/", "secret/metadata/", "secret/+/") + pick("*", "a", "a*", "a/*", "a/b", "a/b*", "+", "+/a", "a/+")
			rules += fmt.Sprintf("path %q { capabilities = [%q] }\n", path, capability)
		}
		caller := s.as(rules)
		var want []string
		visible, _ := caller.JSON(engine.Read, "sys/inventory", `{"kind": "secret"}`)["credentials"].([]any)
		for _, c := range visible {
			want = append(want, strings.TrimPrefix(c.(map[string]any)["path"].(string), "secret/"))
		}
		slices.Sort(want)
		if caller.finds("", "", strings.Join(want, " ")); t.Failed() {
			t.Fatal(rules)
		}
	}
}

func TestIndexAgreesWithTheReport(t *testing.T) {
	t.Parallel()
	s, random := newStage(t), rand.New(rand.NewPCG(testsize.Seed(t), 0))
	s.Operator, s.Bearer = nil, s.Init.RootToken // it outlives the clock's jumps
	for step := range testsize.Rounds(3000, 200) {
		switch name := fmt.Sprint("app/", random.IntN(9)); random.IntN(10) {
		case 0:
			_, _ = s.Do(s.Request(engine.Delete, "secret/metadata/"+name, new(conclavev1.PurgeRequest)))
		case 1:
			s.JSON(engine.Write, "sys/rotation/policies/p", fmt.Sprintf(`{"max_age": "%dh"}`, 24+random.IntN(200)))
		case 2:
			s.JSON(engine.Write, "sys/labels/secret", fmt.Sprintf(`{"owner": "team%d"}`, step))
		case 3, 4, 5:
			s.Node.Clock = s.Node.Clock.Add(time.Duration(random.IntN(40)) * time.Hour)
		case 6:
			_, _ = s.Do(s.Request(engine.Write, "sys/rotation/pause/secret/"+name, &conclavev1.RotationPause{Paused: step%2 == 0, Reason: "test"}))
		default:
			s.put(name, []string{"", "shop"}[step%2], "")
		}
		var got, want []string
		for _, c := range s.find("", "") {
			got = append(got, fmt.Sprintln(c.Path, c.Owner, c.Statuses, c.Due.GetSeconds()))
		}
		for _, c := range s.Must(engine.Read, "sys/rotation/report", new(conclavev1.RotationReportRequest)).(*conclavev1.RotationReport).Secrets {
			want = append(want, fmt.Sprintln(c.Path, c.Owner, c.Notes, c.Due.GetSeconds()))
		}
		if !slices.Equal(got, want) {
			t.Fatalf("after step %d, the search has\n%v\nand the report\n%v", step, got, want)
		}
	}
}
