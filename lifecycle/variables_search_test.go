package lifecycle_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// The plain search is that of an engine which cannot skim.
func TestSkimmingFindsWhatThePlainSearchFinds(t *testing.T) {
	s, random := service{scenario.New(t).Unseal()}, rand.New(rand.NewPCG(testsize.Seed(t), 0))
	s.Write("sys/services/web/orders", `{}`)
	s.Write("sys/services/web/shared", `{}`)
	s.Write(target, `{"data": {"password": "shared"}}`)
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	s.Write("secret/config", `{"max_versions": 3}`)
	s.Policy("writer", `path "*" { capabilities = ["create", "read", "update", "delete", "sudo"] }`)
	var values []string
	for i := range 20 {
		values = append(values, exampleKey(i+1)+pick("", "", "+/=", " é"))
	}
	for range testsize.Rounds(2000, 150) {
		value, path := pick(values...), fmt.Sprint("secret/data/web/orders/dev/s", random.IntN(40))
		text := pick(value, " "+value, "postgres://app:"+url.PathEscape(value)+"@db/app", "https://h/?password="+url.QueryEscape(value), "Bearer "+value, "a=1\ntoken="+value)
		s := service{s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}, DisplayName: pick("ann", "bob", "cy")}).Token)}
		switch random.IntN(9) { // some of the requests are rejected
		case 0:
			s.store(pick(dev, prod), pick("KEY", "PORT", "DB_HOST"), text)
		case 1:
			_, _ = s.As("", engine.Write, dev, fmt.Sprintf(`{"grant": true, "set": [{"name": "URL", "reference": true, "value": %q}]}`, text+" ${secret/web/shared/dev/db#password}"))
		case 2:
			s.Write(path, `{"data": {"a": [1, {"b": %q}]}}`, text)
		case 3:
			s.Must(engine.Write, path, &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(text)}}})
		case 4:
			_, _ = s.As("", engine.Delete, path, "")
		case 5:
			_, _ = s.As("", engine.Write, strings.Replace(path, "data", "destroy", 1), fmt.Sprintf(`{"versions": [%d]}`, 1+random.IntN(3)))
		default:
			s.Write(path, `{"data": {%q: %q}}`, pick("password", "host"), text)
		}
		if random.IntN(4) == 0 {
			_, _ = s.As("", engine.Read, pick(path, config), "")
		}
	}
	s.Services.Readers.Flush(t.Context())
	v, _ := state.From(s.Node.FSM.State())
	root := &access.Caller{ACL: policy.Root(), Policies: []string{access.Root}}
	search := func() (results []string) {
		for i, value := range values {
			q := s.Services.Variables.As(v.Begin(false), s.Node.Now(), root, "", "")
			source := reference.Source{Place: reference.Place{Mount: "secret", Path: "web/shared/dev/db"}, Field: "password", Credentials: [][]byte{[]byte(value)}}
			audience, failed := q.WhoHad(t.Context(), variables.Wanted{Sources: []reference.Source{source}})
			copies, err := q.Copies(t.Context(), [][]byte{[]byte(values[(i+i%2)%len(values)])}) // it shares the pass for the same value
			for _, c := range copies {
				results = append(results, fmt.Sprintln("copy", c.Place, c.Field, c.Values, c.Guessable))
			}
			results = append(results, fmt.Sprintln(err, failed, audience))
		}
		for _, name := range []string{"ann", "bob", "nobody"} {
			is := func(r readers.Reader) readers.Certainty {
				return map[bool]readers.Certainty{true: readers.Certain, false: readers.No}[strings.Contains(r.Name, name)]
			}
			k, err := s.Services.Variables.As(v.Begin(false), s.Node.Now(), root, "", "").HadBy(t.Context(), variables.Subject{Is: is})
			if (len(k.Known) == 0) != (name == "nobody") {
				t.Errorf("%s knows %v", name, k.Known)
			}
			results = append(results, fmt.Sprintln(err, k.Gaps))
			for _, x := range k.Known { // the origin of a copy that contains several values is arbitrary
				results = append(results, fmt.Sprintln(name, x.Path, x.Field))
			}
		}
		return results
	}
	got := search()
	m, _ := s.Services.Mounts.Of(v, "secret")
	c := m.Engine.Credentials
	skim, writes := c.OpenSkim, c.Values.Writes
	defer func() { c.OpenSkim, c.Values.Writes = skim, writes }()
	c.OpenSkim, c.Values.Writes = nil, nil
	if want := search(); !slices.Equal(got, want) || len(want) < 2*len(values) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestSearchByNameEqualsThatOfEachService(t *testing.T) {
	s := newService(t)
	random := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	s.Write("sys/services/web/common", `{"shared": true}`)
	s.store("sys/variables/web/common/dev", "FROM_SET", "1")
	for i := range 20 {
		name := fmt.Sprint("web/s", i)
		s.Write("sys/services/"+name, `{}`)
		s.Write("sys/variables/"+name+"/dev", "%s", pick(setURL, `{"include": "web/common", "grant": true}`, `{"set": [{"name": "low_case"}]}`, `{"set": [{"name": "PORT"}]}`))
		if random.IntN(6) == 0 {
			s.Op(engine.Delete, "secret/data/"+name+"/dev/config", "")
		}
	}
	limited := s.By(s.with("names", `path "secret/subkeys/web/+/dev/config" { capabilities = ["read"] }
		path "secret/subkeys/web/s1*" { capabilities = ["read"] }`))
	for _, caller := range []*scenario.Stage{s.Stage, limited} {
		list := func(text string) []*conclavev1.ServiceVariables {
			return caller.Must(engine.Read, "sys/variables", &conclavev1.ListServicesRequest{Variable: text}).(*conclavev1.ServiceList).Services
		}
		for _, text := range []string{"url", "M_SE", "LOW", "port", "absent"} {
			matches := func(e *conclavev1.ServiceEnvironment) bool {
				return e.Unknown != "" || slices.ContainsFunc(e.Variables, func(v *conclavev1.VariableInfo) bool {
					return strings.Contains(strings.ToUpper(v.Name), strings.ToUpper(text))
				})
			}
			var got, want []string
			for _, x := range list("") {
				whole := caller.Must(engine.Read, "sys/variables/web/"+x.Name, new(conclavev1.ReadServiceRequest)).(*conclavev1.ServiceVariables)
				if slices.ContainsFunc(whole.Environments, matches) {
					want = append(want, x.Name)
				}
			}
			for _, x := range list(text) {
				got = append(got, x.Name)
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s is found in %v, want %v", text, got, want)
			}
		}
	}
}

// searches are the requests that visit every set of variables.
var searches = map[string]func(service){
	"inspect":  func(s service) { s.Op(engine.Read, dev+"/variables/KEY", "") },
	"leaked":   func(s service) { s.Write(dev+"/leaked", `{"names": "KEY", "dry_run": true}`) },
	"offboard": func(s service) { s.Write("sys/access/offboard", `{"person": "staff:p0", "dry_run": true}`) },
	"name":     func(s service) { s.Op(engine.Read, "sys/variables", `{"variable": "absent"}`) },
}

// withServices returns a node with three environments in each service, and a reader of another one.
func withServices(t testing.TB, services, variables int) service {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	s := service{scenario.New(t, staff).Unseal()}
	s.Write("sys/auth/staff", `{"type": "staff"}`)
	s.Write("sys/teams/web", `{}`)
	s.Write("sys/services/web/orders", `{}`)
	s.store(dev, "KEY", exampleKey(1))
	s.Write("sys/teams/web/add", `{"member": "staff:p0", "role": "viewer", "environments": "dev"}`)
	token, _ := s.By("").Login("staff", `{"name": "p0"}`)
	s.By(token).Op(engine.Read, config, "")
	for n := range 3 * services {
		if n%3 == 0 {
			s.Write(fmt.Sprint("sys/services/shop/s", n/3), `{}`)
		}
		var set []string
		for i := range variables {
			key := exampleKey(2 + n*variables + i)
			set = append(set, fmt.Sprintf(`{"name": "V%d", "value": %q}`, i, []string{key, "8080", "postgres://app:" + key + "@db:5432/app?sslmode=require"}[i%3]))
		}
		s.Write(fmt.Sprintf("sys/variables/shop/s%d/%s", n/3, []string{"dev", "staging", "prod"}[n%3]), `{"set": [%s]}`, strings.Join(set, ","))
	}
	return s
}

// A search classified or described each variable of each set before it compared any.
func TestUnrelatedVariablesCostASearchNoAllocations(t *testing.T) {
	const services, few, many = 5, 30, 130
	small, large := withServices(t, services, few), withServices(t, services, many)
	for name, search := range searches {
		more := testing.AllocsPerRun(2, func() { search(large) }) - testing.AllocsPerRun(2, func() { search(small) })
		if each := more / (3 * services * (many - few)); each > 0.25 {
			t.Errorf("%s allocates %.1f times for each unrelated variable", name, each)
		}
	}
}

func BenchmarkSearchesAmong100Services(b *testing.B) {
	s := withServices(b, 100, 30)
	for name, search := range searches {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				search(s)
			}
		})
	}
}

// The searches for copies and for holders each opened every set.
func TestASearchOpensEachUnrelatedSetOnce(t *testing.T) {
	t.Parallel()
	s, opened := withServices(t, 5, 3), new(atomic.Int64)
	v, _ := state.From(s.Node.FSM.State())
	v.Observe(func(r *engine.Record) {
		if bytes.Contains(r.Value, []byte("sslmode")) {
			opened.Add(1)
		}
	})
	for name, want := range map[string]int64{"inspect": 15, "leaked": 15, "name": 15, "offboard": 30} { // for writers and copies
		searches[name](s) // the inventory opens each set at first
		opened.Store(0)
		searches[name](s)
		if got := opened.Load(); got > want {
			t.Errorf("%s opens 15 unrelated sets %d times, want %d", name, got, want)
		}
	}
}
