//go:build accept && linux

package setup

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/e2e/harness/issuers"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// logins is a company whose team "web" has the admin lena, with a password and no second factor.
type logins struct {
	*company.Company
	t    *testing.T
	lena *company.User
}

func startLogins(t *testing.T) logins {
	l := logins{Company: company.Start(t), t: t}
	l.lena = l.laptop("Web Shop")
	l.lena.Password = harness.NewPassword()
	l.Alice.Input(l.lena.Password).Run("write", "auth/userpass/users/lena", "password=-", "token_ttl=1h")
	l.Alice.Run("team", "create", "web", "--admin", "lena")
	l.lena.Input(l.lena.Password).Run("login", "--method", "userpass", "username=lena")
	return l
}

func (l logins) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// prints runs a command, and looks for a text in its output or error.
func (l logins) prints(want string, u *company.User, args ...string) {
	l.t.Helper()
	if out, err := u.Try(args...); !strings.Contains(fmt.Sprint(out, err), want) {
		l.t.Fatalf("%v printed no %q:\n%s%v", args, want, out, err)
	}
}

// laptop returns a user whose context has the cluster, but no identity.
func (l logins) laptop(name string) *company.User {
	u := l.NewUser(name)
	l.save(u, l.Cluster.Config().WithoutIdentity())
	return u.With("CONCLAVE_CONTEXT=" + filepath.Join(u.Home, "context"))
}

func (l logins) save(u *company.User, config client.Config) {
	_, err := client.WriteContext(filepath.Join(u.Home, "context"), config)
	l.must(err)
}

func (l logins) context(u *company.User) client.Config {
	config, err := client.ReadContext(filepath.Join(u.Home, "context"))
	l.must(err)
	return config
}

// remaining has an operator look up a user's token, which is no use of it.
func (l logins) remaining(u *company.User) (time.Duration, error) {
	out, err := l.Alice.Input(l.context(u).Token).Try("write", "auth/token/lookup", "token=-", "--field", "ttl")
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(strings.TrimSpace(out) + "s")
}

// age makes a login 50 minutes old, with a remaining TTL.
func (l logins) age(u *company.User, ttl string) {
	config := l.context(u)
	u.With("CONCLAVE_TOKEN="+config.Token).Run("token", "renew", "--increment", ttl)
	config.Login.Time = time.Now().Add(-50 * time.Minute)
	l.save(u, config)
	l.must(os.RemoveAll(filepath.Join(u.Home, "context.renewed")))
}

func (l logins) renews(u *company.User, args ...string) {
	l.age(u, "10m")
	testwait.Within(l.t, 2*time.Minute, func() error { // a command does not wait for a slow renewal
		u.Run(args...)
		if left, err := l.remaining(u); left < 30*time.Minute {
			return fmt.Errorf("%v left the TTL at %v: %v", args, left, err)
		}
		return nil
	})
}

func (l logins) awaitExpiration(u *company.User, meanwhile func()) {
	testwait.Within(l.t, 2*time.Minute, func() error {
		meanwhile()
		if _, err := l.remaining(u); err == nil {
			return errors.New("the idle login is still valid")
		}
		return nil
	})
	l.prints("log in again", u, "env", "services")
}

func TestDailyLogins(t *testing.T) {
	t.Parallel()
	l := startLogins(t)
	l.firstImport()
	l.renews(l.lena, "env", "list")
	l.renews(l.lena, "run", "--", "true")
	l.age(l.lena, "2s")
	l.awaitExpiration(l.lena, func() {})
	l.repeat()
	idp := testidp.New(t)
	l.byDevice(idp.URL, idp.Secret, func(page, _ string) {
		r, err := http.Get(page)
		l.must(err)
		l.must(r.Body.Close())
	})
}

func (l logins) firstImport() {
	l.lena.WriteFile("broken.env", "A='1\n")
	l.lena.WriteFile(".env", "A=1\nB=2\nC=3\n")
	enter := l.lena.Input("\n").AtTerminal()
	l.prints("no service is selected", l.lena.Input("\n"), "env", "import", ".env")
	l.prints("no service is selected", enter, "env", "import", ".env", "--dry-run")
	l.prints("was not imported", enter, "env", "import", "broken.env")
	l.prints("invalid service", l.lena.Input("a b\n").AtTerminal(), "env", "import", ".env")
	l.prints("You have no services", l.lena, "env", "services")
	l.prints("Created web/web-shop, and added 3 variables to dev. Commit .conclave-app.toml.", enter, "env", "import", ".env")
	l.prints("2\n", l.lena, "run", "--", "printenv", "B")

	// Another checkout must not overwrite the service without a question.
	l.must(os.Remove(filepath.Join(l.lena.Home, ".conclave-app.toml")))
	l.lena.WriteFile(".env", "B=4\n")
	l.prints("nothing was changed", l.lena.Input("\nn\n").AtTerminal(), "env", "import", ".env")
}

func (l logins) repeat() {
	lena, password := l.lena, l.lena.Password+"\n"
	lena.Input(password + "\n").AtTerminal().Run("login")
	lena.Run("env", "list")

	var factor struct {
		URL   string
		Codes []string `json:"recovery_codes"`
	}
	enroll := []string{"write", "auth/userpass/totp/lena", "password=-", "-o", "json"}
	l.must(json.Unmarshal([]byte(lena.Input(lena.Password).Run(enroll...)), &factor))
	l.Alice.Run("mount", "enable", "phone", "--type", "totp")
	l.Alice.Input(factor.URL).Run("write", "phone/keys/lena", "url=-")
	lena.Input(lena.Password).Run(append(enroll, "new_passcode="+strings.TrimSpace(l.Alice.Run("read", "phone/code/lena", "--field", "code")))...)
	l.prints("passcode is incorrect", lena.Input(password+"\n").AtTerminal(), "login")
	lena.Input(password + factor.Codes[0] + "\n").AtTerminal().Run("login")
	lena.Input(password + factor.Codes[1] + "\n").AtTerminal().Run(l.adoption("lena")...)
	lena.Input(password + factor.Codes[2] + "\n").Run(l.adoption("lena")...)

	remembered := l.context(lena)
	token := lena.Input(remembered.Token + "\n")
	for u, args := range map[*company.User][]string{token: {"login"}, token.AtTerminal(): {"login", "--method", "token"}} {
		l.save(lena, remembered)
		if u.Run(args...); l.context(lena).Login != nil {
			l.t.Errorf("%v kept the former login", args)
		}
	}

	l.Alice.Run("write", "auth/userpass/users/lena", "token_num_uses=50")
	if lena.Input(password).Run("login", "--method", "userpass", "username=lena", "passcode="+factor.Codes[3]); l.context(lena).Login.TTLSeconds != 0 {
		l.t.Error("renewals would spend the token's uses")
	}
}

func (l logins) adoption(login string) []string {
	return []string{"adopt", l.t.TempDir(), "--root", l.t.TempDir(), "--app", "web/shop", "--env", "prod", "--dry-run", "--login", login}
}

func (l logins) byDevice(issuer, secret string, confirm func(page, user string)) {
	l.Alice.Run("auth", "enable", "oidc", "--path", "sso")
	l.Alice.Input(secret).Run("write", "auth/sso/config", "oidc_discovery_url="+issuer, "oidc_client_id=conclave", "oidc_client_secret=-", "allow_loopback=true")
	l.Alice.Run("write", "auth/sso/role/servers", "user_claim=sub", "callback_mode=device", "token_ttl=1h")
	l.Alice.Run("team", "add", "web", "sso:alice", "--role", "admin", "--env", "prod")
	complete := func(p *company.Process, result string) {
		p.Await("user_code=")
		confirm(regexp.MustCompile(`http://\S+`).FindString(p.Output()), "alice")
		p.Await(result)
	}
	u := l.laptop("server")
	if complete(u.Start(l.adoption("oidc:sso/servers")...), "Scanned"); l.context(u).Token != "" {
		l.t.Error("adopt saved its login")
	}

	login := u.Start("login", "--method", "oidc", "--path", "sso", "role=servers")
	testwait.Within(l.t, 2*time.Minute, func() error {
		if out := l.Alice.Run("audit", "search", "auth/sso/oidc/poll"); !strings.Contains(out, "invalid") {
			return fmt.Errorf("no poll was pending:\n%s", out)
		}
		return nil
	})
	complete(login, "Logged in")
	l.renews(u, "team", "show", "web")
	complete(u.AtTerminal().Start("login"), "Logged in")
}

func TestOnlyIdleLoginsExpire(t *testing.T) {
	testsize.FullOnly(t, "it depends on real time")
	testsize.Alone(t)
	l := startLogins(t)
	l.Alice.Run("write", "auth/userpass/users/lena", "token_ttl=30s")
	active, idle := l.lena, l.laptop("idle")
	for _, u := range []*company.User{active, idle} {
		u.Input(l.lena.Password).Run("login", "--method", "userpass", "username=lena")
	}
	l.awaitExpiration(idle, func() { active.Run("env", "services") })
	active.Run("env", "services")
}

func TestDeviceLoginAtOIDCProvider(t *testing.T) {
	testsize.FullOnly(t, "it downloads oidc-provider")
	t.Parallel()
	provider := issuers.Device(t)
	startLogins(t).byDevice(provider.URL, provider.Secret, provider.Confirm)
}
