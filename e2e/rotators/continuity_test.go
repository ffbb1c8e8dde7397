//go:build accept && linux

package rotators

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/e2e/harness/issuers"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/rotator"
)

// busyProgram has the test log in with its variables, again and again. Like a server that drains
// its requests, it does so once more after SIGTERM.
const busyProgram = `
import http.client, json, os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
def use():
    test = http.client.HTTPConnection(sys.argv[1])
    test.request("POST", sys.argv[2], json.dumps({k: v for k, v in os.environ.items() if k.startswith("SHOP_")}))
    test.getresponse()
use()
while not signal.sigtimedwait([signal.SIGTERM], 0.3):
    use()
use()
`

// loginLog has the credentials that each busyProgram has used, by its path and the variable's name.
type loginLog struct {
	t         *testing.T
	variables map[string]*issuers.Issuer
	mu        sync.Mutex
	used      map[string][]rotator.Credential
}

func (l *loginLog) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var env map[string]string
	if json.NewDecoder(r.Body).Decode(&env) != nil {
		return
	}
	for name, i := range l.variables {
		c, key := rotator.Credential{Value: env[name], ID: env[name+"_ID"]}, r.URL.Path+name
		if err := i.Login(c.Value, c.ID); err != nil {
			l.t.Errorf("%s: %v", key, err)
		}
		l.mu.Lock()
		l.used[key] = slices.Compact(append(l.used[key], c))
		l.mu.Unlock()
	}
}

// replaced waits until both programs use the credential after n rotations, and returns the earlier
// ones.
func (l *loginLog) replaced(name string, n int) (earlier []rotator.Credential) {
	testwait.Within(l.t, 3*time.Minute, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		a, b := l.used["/a/"+name], l.used["/b/"+name]
		if len(a) != n+1 || !slices.Equal(a, b) {
			return fmt.Errorf("%s: the programs have used %d and %d values after %d rotations", name, len(a), len(b), n)
		}
		earlier = slices.Clone(a[:n])
		return nil
	})
	return earlier
}

// validatingMySQL has an account that may keep two passwords. Its value is a URL.
func validatingMySQL(t *testing.T) *issuers.Issuer {
	db, password := dbtest.MySQL(t), "Aa1-"+rand.Text()
	db.Exec("INSTALL COMPONENT 'file://component_validate_password'", "CREATE USER shop IDENTIFIED BY '"+password+"' PASSWORD REQUIRE CURRENT",
		"GRANT SELECT ON test.* TO shop", "GRANT APPLICATION_PASSWORD_ADMIN ON *.* TO shop")
	return &issuers.Issuer{
		Value: (&url.URL{Scheme: "mysql", User: url.UserPassword("shop", password), Host: db.Address(), Path: "/test"}).String(),
		Login: func(value, _ string) error {
			u, err := url.Parse(value)
			if err != nil {
				return err
			}
			password, _ := u.User.Password()
			if _, err = db.Query("shop", password, "SELECT 1"); err != nil && strings.Contains(err.Error(), "Access denied") {
				return issuers.ErrRejected
			}
			return err
		},
		Keys: func() []string {
			rows, _ := db.Query(db.User, db.Password, `SELECT 'primary' UNION SELECT 'secondary' FROM mysql.user WHERE user = 'shop' AND user_attributes LIKE '%additional_password%'`)
			return slices.Concat(rows...)
		},
	}
}

func TestNoLoginFailsAcrossScheduledRotations(t *testing.T) {
	t.Parallel()
	variables := map[string]*issuers.Issuer{"SHOP_SSH_KEY": issuers.SSH(t)}
	if !testsize.Short() {
		variables["SHOP_GIT_TOKEN"], _ = issuers.Gitea(t)
		variables["SHOP_S3_KEY"] = issuers.MinIO(t)
	}
	c := company.StartBuild(t, harness.Build{Instrumented: !testsize.Short()})
	_, worker := startScripts(t, c, issuers.Recipes(), slices.Collect(maps.Values(variables))...)
	if !testsize.Short() {
		variables["SHOP_DATABASE_URL"] = validatingMySQL(t)
	}
	env := func(args ...string) []string {
		return slices.Concat([]string{"env"}, args, []string{"--app", "payments/billing", "-e", "prod"})
	}
	for name, i := range variables {
		c.Lead.Input(i.Value).Run(env("set", name+"=-")...)
		if i.ID != "" {
			c.Lead.Run(env("set", name+"_ID="+i.ID)...)
		}
	}

	log := &loginLog{t: t, variables: variables, used: map[string][]rotator.Credential{}}
	server, program := httptest.NewServer(log), c.Server.WriteFile("shop", busyProgram)
	t.Cleanup(server.Close)
	for path, jitter := range map[string]string{"/a/": "0s", "/b/": fmt.Sprint(testsize.Rounds(5, 1), "s")} {
		p := c.Server.Start("run", "--app", "payments/billing", "-e", "prod", "--group", "web", "--jitter", jitter, "--grace", "1m", "--", "/usr/bin/python3", program, server.Listener.Addr().String(), path)
		defer p.Stop()
	}
	await := func(rotations int) {
		for name, i := range variables {
			earlier := log.replaced(name, rotations)
			if testsize.Short() { // the leader looks at the readers only once a minute, and may just have
				t.Log(c.Lead.Try(env("rotate", name, "--finish", "--yes")...))
			}
			testwait.Within(t, 5*time.Minute, func() error {
				state, err := c.Lead.Try("read", "sys/apps/payments/billing/prod/rotations/"+name, "-o", "json")
				if !strings.Contains(state, `"proof"`) || regexp.MustCompile(`"step": *"\w`).MatchString(state) {
					return fmt.Errorf("the rotation is not complete: %v %s\n%s", err, state, worker.Output())
				}
				return nil
			})
			if keys := i.Keys(); len(keys) != 1 {
				t.Errorf("%s: the issuer lists %q", name, keys)
			}
			for n, old := range earlier {
				if err := i.Login(old.Value, old.ID); !errors.Is(err, issuers.ErrRejected) {
					t.Errorf("%s: value %d is not rejected: %v", name, n, err)
				}
			}
		}
	}
	for name, i := range variables {
		log.replaced(name, 0)
		args := append(env("schedule", name, "--every", "15m", "--yes"), i.Arguments...)
		if i.Recipe != "" {
			args = append(args, "--with", i.Recipe, "--on", "payments/rotator")
		} else {
			args = append(args, "--in-place")
		}
		if i.ID != "" {
			args = append(args, "--id", name+"_ID")
		}
		c.Lead.Run(args...)
		c.Lead.Begin(env("rotate", name, "--yes")...)
	}
	await(1)
	for n := range testsize.Rounds(3, 0) {
		c.Advance(15 * time.Minute)
		await(n + 2)
	}
}
