package postgresql

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine/database/driver"
)

func TestConfigure(t *testing.T) {
	const password = `p@ss:w/r?d#%'\ "` + "é"
	tests := map[string]struct {
		url  string
		tls  bool
		host string // the error, if there is one
		mode string
	}{
		"a URL":                 {"postgresql://{{username}}:{{password}}@db.example:5433/app?sslmode=verify-full", false, "db.example", "verified"},
		"the older scheme":      {"postgres://{{username}}:{{password}}@db.example:5433/app", false, "db.example", "verified"},
		"words":                 {"host=db.example port=5433 user={{username}} password={{password}} dbname=app", false, "db.example", "verified"},
		"words in quotes":       {"host=db.example port=5433 user='{{username}}' password='{{password}}' dbname='app' sslmode=disable", false, "db.example", "plain"},
		"no account in the URL": {"postgresql://db.example:5433/app?sslmode=require", false, "db.example", "unverified"},
		"an old account":        {"postgresql://old:secret@db.example:5433/app", false, "db.example", "verified"},
		"this machine":          {"postgresql://{{username}}:{{password}}@127.0.0.1:5433/app", false, "127.0.0.1", "unverified"},
		"its authority":         {"postgresql://{{username}}:{{password}}@127.0.0.1:5433/app", true, "127.0.0.1", "verified"},
		"several hosts":         {"postgresql://{{username}}:{{password}}@a.example:5433,b.example:5433/app?target_session_attrs=read-write", false, "a.example", "verified"},
		"TLS or not":            {"postgresql://db.example/app?sslmode=disable", true, "remove one of them", ""},
		"a file of the node":    {"postgresql://db.example/app?sslrootcert=/etc/passwd", false, "tls_ca", ""},
		"a file for passwords":  {"host=db.example passfile=/etc/pgpass", false, "tls_ca", ""},
		"not escaped":           {"postgresql://app:p/ss@db.example/app", false, "must have the form", ""},
		"no URL":                {"", false, "must have the form", ""},
		"no host":               {"postgresql:///app", false, "needs a host", ""},
		"a socket":              {"host=/run/postgresql dbname=app", false, "needs a host", ""},
		"another host as well":  {"postgresql://127.0.0.1:5433,db.example:5433/app", false, "127.0.0.1", "verified"},
		"words of Go":           {"db.example:5432", false, "must have the form", ""},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Setenv("PGPASSWORD", "of the node")
			t.Setenv("PGSSLROOTCERT", "/nowhere")
			s := &driver.Settings{URL: tt.url, Username: "admin", Password: password, Owner: "a", Term: 7}
			if tt.tls {
				s.TLS = new(tls.Config)
			}
			c, err := configure(s)
			if err != nil {
				if !strings.Contains(err.Error(), tt.host) || strings.Contains(err.Error(), "ss@") {
					t.Error(err)
				}
				return
			}
			mode := "plain"
			if c.TLSConfig != nil {
				mode = map[bool]string{true: "unverified", false: "verified"}[c.TLSConfig.InsecureSkipVerify]
			}
			if c.Host != tt.host || c.Port != 5433 || c.Database != "app" || c.User != "admin" || c.Password != password || mode != tt.mode {
				t.Errorf("host %q, port %d, database %q, user %q, %s", c.Host, c.Port, c.Database, c.User, mode)
			}
			if mode == "verified" && len(c.Fallbacks) > 0 && c.Fallbacks[0].TLSConfig == nil {
				t.Error("it falls back to a connection without TLS")
			}
		})
	}
}

// A connection without an account sent the password of the node's environment to its server.
func TestTheNodeHasNoAccount(t *testing.T) {
	t.Setenv("PGUSER", "node")
	t.Setenv("PGPASSWORD", "of the node")
	s := &driver.Settings{URL: "postgresql://db.example/app"}
	if _, err := configure(s); err == nil {
		t.Error("it logs in as the user of the node")
	}
	s.Username = "app"
	if c, err := configure(s); err != nil || c.Password != "" {
		t.Errorf("it has a password: %v", err)
	}
}

// Words that no server could do as a part of a transaction are refused when a role is written.
func TestCheckStatements(t *testing.T) {
	t.Parallel()
	tests := map[string]struct{ statement, want string }{
		"Vault's":       {`CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";`, ""},
		"a transaction": {`BEGIN; CREATE ROLE "{{name}}"; COMMIT`, "remove BEGIN"},
		"a database":    {`CREATE ROLE "{{name}}"; CREATE DATABASE "{{name}}"`, "statement 2 cannot run"},
		"a copy":        {`COPY x FROM STDIN; SELECT '{{name}}'`, "COPY is not supported"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			err := Driver().CheckStatements(&driver.Statements{Creation: []string{tt.statement}})
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Error(err)
			}
		})
	}
}
