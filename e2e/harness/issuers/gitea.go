//go:build linux

package issuers

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/url"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// Gitea starts a server whose user "bot" has an access token and an OAuth application.
func Gitea(t testing.TB) (token, oauth *Issuer) {
	program, s, password := dbtest.CondaProgram(t, "gitea", "gitea", "gitea"), newServer(t), rand.Text()+awkward
	host, port, _ := net.SplitHostPort(s.Address)
	config := s.write("app.ini", fmt.Sprintf(`I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
WORK_PATH = %s
[server]
HTTP_ADDR = %s
HTTP_PORT = %s
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_TIMEOUT = 30000
SQLITE_JOURNAL_MODE = WAL
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[oauth2]
JWT_SIGNING_ALGORITHM = ES256
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
`, s.Dir, host, port))
	s.env = append(s.env, "GITEA_WORK_DIR="+s.Dir)
	s.run(program, "-c", config, "migrate")
	s.run(program, "-c", config, "admin", "user", "create", "--username=bot", "--email=bot@example.com", "--must-change-password=false", "--password", password)
	s.command = []string{program, "-c", config, "web"}
	s.Start()

	const tokens, apps = "/api/v1/users/bot/tokens", "/api/v1/user/applications/oauth2"
	var first struct {
		SHA1   string
		Client string `json:"client_id"`
		Secret string `json:"client_secret"`
	}
	s.must(s.request("POST", tokens, "bot", password, `{"name": "first", "scopes": ["read:repository"]}`, &first))
	s.must(s.request("POST", apps, "bot", password, `{"name": "shop", "confidential_client": true, "redirect_uris": ["https://shop.example/login"]}`, &first))
	list := func(path, field string) func() []string {
		return func() (keys []string) {
			var all []map[string]any
			s.must(s.request("GET", path, "bot", password, "", &all))
			for _, key := range all {
				keys = append(keys, fmt.Sprint(key[field]))
			}
			return keys
		}
	}
	environment := []string{"GITEA_URL=http://" + s.Address, "GITEA_PASSWORD=" + password}
	token = &Issuer{
		Server: s, Recipe: "gitea-token", Environment: environment, Arguments: []string{"user=bot"}, Value: first.SHA1, Keys: list(tokens, "scopes"),
		Login: func(value, _ string) error { return s.request("GET", "/api/v1/repos/search", "", value, "", nil) },
	}
	return token, &Issuer{
		Server: s, Recipe: "gitea-oauth", Environment: environment, Arguments: []string{"user=bot", "client_id=" + first.Client},
		Value: first.Secret, Keys: list(apps, "redirect_uris"),
		Login: func(value, _ string) error {
			form := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {"none"}, "client_id": {first.Client}, "client_secret": {value}}
			switch err := s.request("POST", "/login/oauth/access_token", "", "", form.Encode(), nil); {
			case says(err, "invalid client secret"):
				return ErrRejected
			case says(err, "unable to parse refresh token"):
				return nil
			default:
				return err
			}
		},
	}
}
