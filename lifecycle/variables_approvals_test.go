package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
)

const (
	writesEverything = `path "secret/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }
path "sys/move" { capabilities = ["update"] }
path "sys/rotation/*" { capabilities = ["read", "update"] }
path "sys/apps/*" { capabilities = ["create", "read", "update"] }
`
	ordersReview = `path "secret/data/web/orders/dev/*" {
  capabilities = ["create", "read", "update", "patch"]
  control_group = { factor "leads" { controlled_capabilities = ["write"]
    identity { group_names = ["leads"]
      approvals = 1 } } }
}`
	setHost = `{"set": [{"name": "HOST", "value": "elsewhere"}]}`
)

func TestEveryWriteOfASetNeedsTheApprovalsOfItsIncluders(t *testing.T) {
	t.Parallel()
	for _, guard := range []string{"control group", "requirement"} {
		t.Run(guard, func(t *testing.T) {
			s := newServiceWithSets(t)
			s.Write(commonSet, `{"set": [{"name": "SESSION_KEY", "value": %q}]}`, strings.Repeat("0123456789abcdef", 2))
			s.Write(dev, `{"include": "web/common", "grant": true}`)
			lead, rules := s.Person("lead", "default"), writesEverything
			s.Write("identity/group/name/leads", `{"member_entity_ids": [%q]}`, s.Op(engine.Read, "identity/entity/name/lead", "").Text("id"))
			if guard == "requirement" {
				s.Write("sys/approval-requirements/secret/web/orders/dev", `{"approvers": ["lead"], "protect": true}`)
			} else {
				rules += ordersReview
			}
			s.Policy("gus", rules)
			gus := s.Person("gus", "gus", "default")
			stored := func() string {
				return fmt.Sprint(s.Op(engine.Read, "secret/data/web/common/dev/config", ""), s.Op(engine.Read, "secret/metadata/web/common/dev/config", ""))
			}
			before, tried := stored(), 0
			for _, route := range kv.Engine().Routes {
				if route.Verb.Changes() && strings.HasSuffix(route.Pattern, "/*") {
					_, err := gus.Do(gus.Request(route.Verb, "secret/"+route.Path("web/common/dev/config"), route.Input()))
					s.expect(fmt.Sprint(route.Verb, " ", route.Pattern, ": ", err), "requires approval")
					tried++
				}
			}
			for path, input := range map[string]string{
				commonSet: setHost, "sys/move": `{"from": "secret/web/common/dev/config", "to": "secret/web/common/dev/old"}`,
				"sys/rotation/rotate/secret/web/common/dev/config":       `{}`,
				"sys/apps/web/common/dev/rotations/SESSION_KEY/schedule": `{"rotator": "random", "every": "30d"}`,
			} {
				gus.Rejects(engine.Write, path, input, "requires approval")
			}
			gus.Rejects(engine.Write, commonSet, `{"rollback": 1}`, "requires approval")
			if after := stored(); after != before || tried < 10 {
				t.Fatalf("after %d routes of KV, the set is %s, and was %s", tried, after, before)
			}
			gus.Write(extraSet, setHost) // nothing includes it

			r := gus.Request(engine.Write, commonSet, &conclavev1.ChangeVariablesRequest{Set: []*conclavev1.VariableValue{{Name: "HOST", Value: "approved"}}})
			r.Approval.Mode = approval.Wrap
			out, err := s.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			request := "sys/approvals/" + out.(*conclavev1.WrapInfo).Accessor
			gus.Rejects(engine.Write, request+"/run", "{}", "further approval")
			lead.JSON(engine.Write, request+"/approve", "{}")
			gus.JSON(engine.Write, request+"/run", "{}")
			s.expect(string(s.Must(engine.Read, "secret/data/web/common/dev/config", new(conclavev1.GetRequest)).(*conclavev1.GetResponse).Value.GetObject()), `"HOST":"approved"`)
		})
	}
}

func TestASetObeysTheDeniesOfItsIncludersAndNeedsNoGrantThere(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	const onlySet = `path "secret/data/web/common/*" { capabilities = ["read", "update"] }` + "\n"
	s.By(s.with("denied", onlySet+`path "secret/data/web/orders/*" { capabilities = ["deny"] }`)).Rejects(engine.Write, commonSet, setHost, "a policy denies you")
	job := s.By(s.with("job", onlySet))
	s.expect(job.Write(commonSet, setHost), "1 service that you cannot read", "!orders")
	s.Write(dev, `{"set": [{"name": "A", "value": "${URL}", "reference": true}]}`)
	_, err := job.Try(engine.Write, commonSet, `{"unset": "URL"}`)
	s.expect(err, "a service that you cannot read refers to URL", "!orders")
}

func TestTargetsWithWeakerGuardsAreNamed(t *testing.T) {
	s := newServiceWithSets(t)
	const refer = `{"set": [{"name": %q, "value": "${%s#password}", "reference": true}], "grant": true}`
	const weaker = " refers to secret/web/shared/dev/"
	at := strings.Replace(target, "/data/", "/", 1)
	s.expect(s.Write(dev, refer, "A", at), "notes:[]")
	s.Policy("review", ordersReview)
	s.expect(s.Write(dev, refer, "B", at), "B"+weaker)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	s.expect(s.Write(commonSet, refer, "C", at), "in web/orders (dev), C"+weaker)
	s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "A"+weaker)
	s.Policy("review", strings.Replace(ordersReview, "web/orders/", "web/+/", 1))
	s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "the service can read all", "!"+weaker)
}

func TestAChangeOfASetNamesTheServicesThatItDoesNotReach(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": ["web/extra", "web/common"], "grant": true}`)
	s.expect(s.Write(commonSet, `{"set": [{"name": "port", "value": "3"}, {"name": "HOST", "value": "new"}]}`), "!restart",
		"port does not reach web/orders (dev), which has its own; 'conclave env unset PORT --service web/orders --env dev'", "HOST does not reach web/orders (dev), which gets it from web/extra")
}

func TestEnvironmentsAreComparedWithTheirSets(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write("sys/variables/web/extra/prod", `{"set": [{"name": "HOST", "value": "extra"}]}`)
	sameAs := func() string {
		all := s.Must(engine.Read, "sys/variables/web/orders", &conclavev1.ReadServiceRequest{Compare: []string{"dev", "prod"}}).(*conclavev1.ServiceVariables).Environments
		return all[2].Variables[0].SameAs + "," + all[2].Variables[1].SameAs
	}
	for _, environment := range []string{dev, prod} {
		s.Write(environment, `{"include": "web/extra", "grant": true}`)
	}
	s.expect("["+sameAs()+"]", "[dev,]")
	s.Write(extraSet, setHost)
	s.expect("["+sameAs()+"]", "[prod,]")
}

func writerAmongIncluders(b *testing.B, includers int) *scenario.Stage {
	s := scenario.New(b).Unseal()
	s.Write("sys/services/web/common", `{"shared": true, "environments": "dev"}`)
	s.Write(commonSet, setHost)
	for i := range includers {
		s.Write(fmt.Sprint("sys/services/web/service", i), `{"environments": "dev"}`)
		s.Write(fmt.Sprintf("sys/variables/web/service%d/dev", i), `{"include": "web/common", "grant": true}`)
	}
	s.Write("sys/services/web/orders", `{}`)
	s.Policy("writer", writesEverything+strings.Replace(ordersReview, "orders", "other", 1))
	return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}}).Token)
}

// BenchmarkUnrelatedWrite changes a service without sets, in a team whose set has 200 includers.
func BenchmarkUnrelatedWrite(b *testing.B) {
	writer := writerAmongIncluders(b, 200)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		writer.Write(dev, `{"set": [{"name": "PORT", "value": "%d"}]}`, i)
	}
}

// BenchmarkWriteOfASet changes a setting as a caller whose policies have a control group. The
// target for 200 includers is at most 12 times the time for 20.
func BenchmarkWriteOfASet(b *testing.B) {
	for _, includers := range []int{20, 200} {
		b.Run(fmt.Sprint(includers), func(b *testing.B) {
			writer := writerAmongIncluders(b, includers)
			for i := 0; b.Loop(); i++ {
				writer.Write(commonSet, `{"set": [{"name": "HOST", "value": "%d"}]}`, i)
			}
		})
	}
}
