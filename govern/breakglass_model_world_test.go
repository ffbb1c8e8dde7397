package govern_test

import (
	"cmp"
	cryptorand "crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// model is a generated cluster, with what the test knows of its credentials.
type model struct {
	*scenario.Incident
	*rand.Rand
	pg          *dbtest.Server
	vendor      *modelVendor
	clock       *hurried
	stop        func()
	credentials []*modelCredential
	callers     []*modelCaller
	// lease adds a dynamic account.
	lease func(holder *modelCaller)
	// seen counts the cases that have occurred.
	seen map[string]int
}

type modelLabels struct{ owner, environment string }

func (l modelLabels) or(inherited modelLabels) modelLabels {
	return modelLabels{cmp.Or(l.owner, inherited.owner), cmp.Or(l.environment, inherited.environment)}
}

// json has the members of an object.
func (l modelLabels) json() string {
	return fmt.Sprintf(`"owner": %q, "environment": %q`, l.owner, l.environment)
}

type modelCredential struct {
	namespace, path string
	// The labels include the inherited ones.
	modelLabels
	// holder is set for leases.
	holder *modelCaller
	// leak takes the present value, and returns a check of whether it still works. That is
	// nil if the test cannot know the value.
	leak func() (works func() bool)
	// replace is what an operator does for a manual target.
	replace func()
}

func (c *modelCredential) id() string { return c.namespace + ":" + c.path }

type modelCaller struct {
	*conclavev1.LoginResponse
	directories []string
}

func (c *modelCaller) reads(x *modelCredential) bool {
	return x.namespace == "" && slices.ContainsFunc(c.directories, func(d string) bool { return strings.HasPrefix(x.path, d+"/") })
}

func (m *model) labels() modelLabels {
	return modelLabels{[]string{"", "", "ann", "Ben"}[m.IntN(4)], []string{"", "", "prod", "Prod", "dev"}[m.IntN(5)]}
}

func (m *model) mount(in *scenario.Stage, path, settings string) modelLabels {
	var l modelLabels
	in.Op(engine.Write, "sys/mounts/"+path, settings)
	if m.IntN(2) == 0 {
		l = m.labels()
		in.Op(engine.Write, "sys/labels/"+path, "{"+l.json()+"}")
	}
	return l
}

func (m *model) generate(t *testing.T, prefix string) {
	m.Op(engine.Delete, "sys/mounts/secret", "")
	m.vendor = &modelVendor{now: m.clock.Now, until: map[string]time.Time{}, met: map[string]int{}}
	server := httptest.NewServer(m.vendor)
	t.Cleanup(server.Close)
	m.AddWebhook("vendor", server.URL)
	m.Op(engine.Write, "sys/namespaces/team", "{}")
	m.addSecrets(m.Stage, "vendor", "app", "other")
	m.addSecrets(m.In("team"), "app", "other")
	m.Op(engine.Write, "sys/rotation/policies/vendor", `{"path": "kv/vendor/*", "max_age": "900d", "rotator": "webhook", "webhook": "vendor"}`)

	m.addStored(m.Stage, "old/db", "old/db", m.mount(m.Stage, "old", `{"type": "kv-v1"}`), `{"password": %q}`)
	key := m.addStored(m.Stage, "totp/keys/k", "totp/keys/k", m.mount(m.Stage, "totp", `{"type": "totp"}`), `{"key": %q}`)
	written := 0 // the key cannot be read back
	key.leak = func() func() bool { then := written; return func() bool { return written == then } }
	write := key.replace
	key.replace = func() { write(); written++ }

	for i := range 2 {
		c, rules := new(modelCaller), `path "db/creds/*" { capabilities = ["read"] }`
		for _, d := range [][2]string{{"kv/vendor", "kv/data/vendor"}, {"kv/app", "kv/data/app"}, {"old", "old"}, {"db/static-roles", "db/static-creds"}} {
			if m.IntN(3) > 0 {
				c.directories, rules = append(c.directories, d[0]), rules+"\n"+`path "`+d[1]+`/*" { capabilities = ["read"] }`
			}
		}
		m.Policy(fmt.Sprint("p", i), rules)
		c.LoginResponse = m.NamedToken(fmt.Sprint("caller", i), fmt.Sprint("p", i))
		m.callers = append(m.callers, c)
	}
	m.addDatabase(prefix)
}

// addStored adds a value whose only target is its readers.
func (m *model) addStored(in *scenario.Stage, path, at string, l modelLabels, body string) *modelCredential {
	c := &modelCredential{namespace: in.Namespace, path: path, modelLabels: l}
	c.replace = func() { in.Op(engine.Write, at, fmt.Sprintf(body, (cryptorand.Text() + cryptorand.Text())[:32])) }
	c.leak = func() func() bool {
		then := credentialOf(in, at).Password
		return func() bool { return credentialOf(in, at).Password == then }
	}
	c.replace()
	m.credentials = append(m.credentials, c)
	return c
}

// credentialOf reads a path of any engine.
func credentialOf(s *scenario.Stage, path string) (c struct{ Username, Password, Lease string }) {
	out := s.Must(engine.Read, path, new(conclavev1.CallRequest))
	text, err := engine.Encode(lease.Answer(out))
	switch out := out.(type) {
	case *conclavev1.GetResponse:
		text = out.Value.GetObject()
	case *conclavev1.Kv1Object:
		text = out.Object
	case *conclavev1.Leased:
		c.Lease = out.Lease.Id
	}
	if err = cmp.Or(err, json.Unmarshal(text, &c)); err != nil || c.Password == "" {
		s.Fatalf("%s has no password in its %T: %v", path, out, err)
	}
	return c
}

func (m *model) addSecrets(in *scenario.Stage, directories ...string) {
	inherited := m.mount(in, "kv", `{"type": "kv", "options": {"version": "2"}}`)
	for _, directory := range directories {
		for i := range 4 {
			name, own := fmt.Sprint(directory, "/", i), m.labels()
			c := m.addStored(in, "kv/"+name, "kv/data/"+name, own.or(inherited), `{"data": {"password": %q}}`)
			in.Op(engine.Write, "kv/metadata/"+name, `{"class": "password", `+own.json()+`}`)
			if directory == "app" { // the others are not generated, so a generate policy skips them
				in.Must(engine.Write, "kv/data/"+name, scenario.Classed(cryptorand.Text(), conclavev1.Class_CLASS_PASSWORD))
			}
			if directory != "vendor" {
				continue
			}
			read := func() string { return credentialOf(in, "kv/data/"+name).Password }
			m.vendor.issue(read())
			c.leak = func() func() bool { then := read(); return func() bool { return m.vendor.accepts(then) } }
			c.replace = func() { m.Fatalf("%s has a rotator, and is manual", c.id()) }
		}
	}
	policy := []string{`"path": "kv/app/*"`, `"class": "password"`, `"environment": "prod"`}[m.IntN(3)]
	in.Op(engine.Write, "sys/rotation/policies/generate", `{`+policy+`, "max_age": "900d", "rotator": "generate"}`)
}

// addDatabase adds a connection, two static roles without a rotation policy, and a lease of each
// caller. A leaked password counts as working while it logs in, or while its session is open.
func (m *model) addDatabase(prefix string) {
	account := func(path string, l modelLabels, user string, password func() string) *modelCredential {
		c := &modelCredential{path: path, modelLabels: l, replace: func() { m.Fatalf("%s is manual", path) }}
		c.leak = func() func() bool {
			then := password()
			if then == "" {
				return nil
			}
			session, err := m.pg.Login(user, then)
			if err != nil {
				m.Fatalf("%s: %v", path, err)
			}
			return func() bool {
				_, open := session.Query("SELECT 1")
				_, login := m.pg.Query(user, then, "SELECT 1")
				return open == nil || login == nil
			}
		}
		m.credentials = append(m.credentials, c)
		return c
	}
	admin, password, own := prefix+"_admin", cryptorand.Text(), m.labels()
	connection := own.or(m.mount(m.Stage, "db", `{"type": "database"}`))
	m.pg.Exec(fmt.Sprintf("CREATE ROLE %s LOGIN SUPERUSER PASSWORD '%s'", admin, password))
	m.Op(engine.Write, "db/config/pg", fmt.Sprintf(`{"plugin_name": "postgresql", "allowed_roles": "*", "username": %q, "password": %q, %s,
		"connection_url": "postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable"}`, admin, password, own.json(), m.pg.Address()))
	account("db/config/pg", connection, admin, func() (known string) {
		known, password = password, "" // the first order rotates it, and then only the cluster knows it
		return known
	}).replace = func() { m.Op(engine.Write, "db/rotate-root/pg", `{"without_backup": true}`) } // there is no snapshot schedule
	for _, name := range []string{"a", "b"} {
		user, own := prefix+"_"+name, m.labels()
		m.pg.Exec("CREATE ROLE " + user + " LOGIN")
		m.Op(engine.Write, "db/static-roles/"+name, fmt.Sprintf(`{"db_name": "pg", "username": %q, "rotation_period": "900d", %s}`, user, own.json()))
		account("db/static-roles/"+name, own.or(connection), user, func() string { return credentialOf(m.Incident.Stage, "db/static-creds/"+name).Password })
	}
	own = m.labels()
	m.Op(engine.Write, "db/roles/ro", `{"db_name": "pg", "default_ttl": "700h", `+own.json()+`}`)
	m.lease = func(holder *modelCaller) {
		c := credentialOf(m.By(holder.Token), "db/creds/ro")
		account(c.Lease, own.or(connection), c.Username, func() string { return c.Password }).holder = holder
	}
}

// modelVendor is a service that issues and revokes keys.
type modelVendor struct {
	now     func() time.Time
	hanging atomic.Int32

	mu sync.Mutex
	// until has the keys. The zero time means that one is valid indefinitely.
	until map[string]time.Time
	// plan has what the next requests get instead of a proper response, "" for none.
	plan []string
	met  map[string]int
}

func (v *modelVendor) issue(key string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.until[key] = time.Time{}
}

func (v *modelVendor) accepts(key string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	until, known := v.until[key]
	return known && (until.IsZero() || v.now().Before(until))
}

func (v *modelVendor) faults() map[string]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.met)
}

// misbehave spreads each fault twice over the next 16 requests, which is what four rotations need.
func (v *modelVendor) misbehave(seed uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.plan = append(make([]string, 10), "reject", "hang", "html", "reject", "hang", "html")
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(v.plan), func(i, j int) { v.plan[i], v.plan[j] = v.plan[j], v.plan[i] })
}

func (v *modelVendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	switch result := v.serve(body); result {
	case "reject":
		w.WriteHeader(http.StatusForbidden)
	case "html":
		_, _ = io.WriteString(w, "<html>Please sign in</html>")
	case "hang":
		v.hanging.Add(1)
		<-r.Context().Done()
		v.hanging.Add(-1)
	case "":
		scenario.Acknowledge(w, body)
	default:
		_, _ = io.WriteString(w, result)
	}
}

// serve returns a fault, or does the step and returns the response, or "" for the usual one.
func (v *modelVendor) serve(body []byte) string {
	var in struct {
		ID, Step, Path  string
		Pending, Former struct{ Password string }
	}
	if json.Unmarshal(body, &in) != nil {
		return "reject"
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.plan) > 0 {
		fault := v.plan[0]
		if v.plan = v.plan[1:]; fault != "" {
			v.met[fault]++
			return fault
		}
	}
	switch in.Step {
	case "set":
		v.until[in.Pending.Password] = time.Time{}
	case "undo":
		delete(v.until, in.Pending.Password)
	case "finish":
		if strings.HasSuffix(in.Path, "/0") { // the tokens that were issued with this key live on
			v.until[in.Former.Password] = v.now().Add(3 * time.Minute).Truncate(time.Second)
			return fmt.Sprintf(`{"id": %q, "accepted_until": %q}`, in.ID, v.until[in.Former.Password].Format(time.RFC3339))
		}
		delete(v.until, in.Former.Password)
	}
	return ""
}
