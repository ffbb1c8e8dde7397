//go:build accept && linux

package vaultimport

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	lookupSelf   = "auth/token/lookup-self"
	approleLogin = "auth/approle/login"
)

func passwords(t *testing.T, s *raftSource) stages {
	first, second := fields{"password": "first"}, fields{"password": "second"}
	for _, name := range []string{"kept", "changed", "deleted"} {
		s.post(t, "auth/userpass/users/"+name, fields{"password": "first", "token_policies": "app"})
	}
	session, former := s.post(t, "auth/userpass/login/kept", first), s.as(t, "auth/userpass/login/deleted", first)
	return stages{
		held: func(t *testing.T, node *server) { node.rejects(t, "POST", "auth/userpass/login/kept", first) },
		change: func(t *testing.T) {
			s.post(t, "auth/userpass/users/changed/password", second)
			s.must(t, "DELETE", "auth/userpass/users/deleted", nil)
		},
		after: func(t *testing.T) {
			equal(t, s.post(t, "auth/userpass/login/kept", first), session, "entity_id", "policies")
			equal(t, s.with(session["client_token"]).post(t, "auth/token/renew-self", nil), session, "entity_id", "policies", "accessor", "client_token")
			s.post(t, "auth/userpass/login/changed", second)
			s.rejects(t, "POST", "auth/userpass/login/changed", first)
			s.rejects(t, "POST", "auth/userpass/login/deleted", first)
			former.rejects(t, "GET", lookupSelf, nil)
		},
	}
}

func directoryLogins(t *testing.T, s *raftSource) stages {
	const login = "auth/ldap/login/ann"
	d, password := ldaptest.OpenLDAP(t), fields{"password": ldaptest.Password()}
	d.AddGroup("Admins", d.AddUser("Ann", password["password"].(string)))
	s.post(t, "sys/auth/ldap", fields{"type": "ldap"})
	s.post(t, "auth/ldap/config", d.AuthConfig())
	group := s.post(t, "identity/group", fields{"name": "admins", "type": "external", "policies": "app"})
	s.post(t, "identity/group-alias", fields{"name": "Admins", "canonical_id": group["id"], "mount_accessor": s.get(t, "sys/auth/ldap")["accessor"]})
	s.post(t, "sys/mounts/ldap", fields{"type": "ldap"})
	s.post(t, "ldap/config", d.EngineConfig())
	session := s.as(t, login, password)
	before := session.get(t, lookupSelf)
	return stages{
		held:   func(t *testing.T, node *server) { node.rejects(t, "POST", login, password) },
		change: func(t *testing.T) { s.post(t, "ldap/role/ci", d.DynamicRole()) },
		after: func(t *testing.T) {
			equal(t, session.get(t, lookupSelf), before, "display_name", "path", "identity_policies")
			session.post(t, "auth/token/renew-self", nil)
			session.get(t, "secret/data/agent")
			equal(t, s.post(t, login, password), before, "entity_id", "identity_policies")
			s.get(t, "ldap/creds/ci")
		},
	}
}

func enrollments(t *testing.T, s *raftSource) stages {
	s.post(t, "sys/auth/staff", fields{"type": "userpass"})
	s.post(t, "sys/mounts/phone", fields{"type": "totp"})
	method := s.post(t, "identity/mfa/method/totp", fields{"issuer": "company", "algorithm": "SHA256", "digits": 8, "period": 60})["method_id"].(string)
	password, enrolled := fields{"password": "first"}, map[string]fields{}
	for _, name := range []string{"kept", "destroyed"} {
		s.post(t, "auth/staff/users/"+name, password)
		enrolled[name] = fields{"method_id": method, "entity_id": s.post(t, "auth/staff/login/"+name, password)["entity_id"]}
		s.post(t, "phone/keys/"+name, fields{"url": s.post(t, "identity/mfa/method/totp/admin-generate", enrolled[name])["url"]})
	}
	s.post(t, "identity/mfa/login-enforcement/staff", fields{"mfa_method_ids": []any{method}, "auth_method_accessors": []any{s.get(t, "sys/auth/staff")["accessor"]}})
	logIn := func(t *testing.T, name string) error {
		pending, err := s.try("POST", "auth/staff/login/"+name, password)
		if err != nil {
			return err
		}
		_, err = s.try("POST", "sys/mfa/validate", fields{
			"mfa_request_id": pending["mfa_requirement"].(fields)["mfa_request_id"], "mfa_payload": fields{method: []any{s.get(t, "phone/code/"+name)["code"]}},
		})
		return err
	}
	return stages{
		change: func(t *testing.T) { s.post(t, "identity/mfa/method/totp/admin-destroy", enrolled["destroyed"]) },
		after: func(t *testing.T) {
			noError(t, logIn(t, "kept"))
			if logIn(t, "destroyed") == nil {
				t.Error("a destroyed enrollment works")
			}
		},
	}
}

func secretIDs(t *testing.T, s *raftSource) stages {
	s.post(t, "auth/approle/role/Web", fields{"token_policies": "app", "token_period": "2h"})
	s.post(t, "auth/approle/role/deleted", fields{"token_policies": "app"})
	kept, destroyed, orphaned := s.secretID(t, "Web", fields{"metadata": `{"host":"a"}`, "ttl": "1h"}), s.secretID(t, "Web", nil), s.secretID(t, "deleted", nil)
	once, twice := s.secretID(t, "Web", fields{"num_uses": 1}), s.secretID(t, "Web", fields{"num_uses": 2})
	elsewhere := s.secretID(t, "Web", fields{"cidr_list": "192.0.2.0/24"})
	session := s.post(t, approleLogin, kept)
	return stages{
		held: func(t *testing.T, node *server) { node.rejects(t, "POST", approleLogin, kept) },
		change: func(t *testing.T) {
			s.post(t, approleLogin, once)
			s.post(t, approleLogin, twice)
			s.post(t, "auth/approle/role/web/secret-id/destroy", destroyed)
			s.must(t, "DELETE", "auth/approle/role/deleted", nil)
		},
		after: func(t *testing.T) {
			equal(t, s.post(t, approleLogin, kept), session, "entity_id", "policies", "metadata", "lease_duration")
			equal(t, s.with(session["client_token"]).post(t, "auth/token/renew-self", nil), session, "lease_duration", "renewable")
			s.post(t, approleLogin, twice)
			s.post(t, "auth/approle/role/web/secret-id/destroy", fields{"secret_id": kept["secret_id"]})
			for _, login := range []fields{destroyed, orphaned, once, twice, elsewhere, kept} {
				s.rejects(t, "POST", approleLogin, login)
			}
		},
	}
}

func tokens(t *testing.T, s *raftSource) stages {
	create := func(parent *server, settings fields) *server {
		settings["policies"] = []string{"app"}
		return parent.as(t, "auth/token/create", settings)
	}
	root := s.with(s.Token)
	parent, revoked := create(root, fields{"ttl": "1h", "explicit_max_ttl": "2h", "meta": fields{"a": "b"}}), create(root, fields{})
	child, revokedChild := create(parent, fields{}), create(revoked, fields{})
	custom, batch := create(root, fields{"id": "custom-token"}), create(root, fields{"type": "batch"})
	once, twice := create(root, fields{"num_uses": 1}), create(root, fields{"num_uses": 2})
	s.post(t, "auth/token/roles/elsewhere", fields{"allowed_policies": "app", "token_bound_cidrs": "192.0.2.1"})
	s.post(t, "auth/token/roles/periodic", fields{"allowed_policies": "app", "token_period": "3h"})
	elsewhere, periodic := s.as(t, "auth/token/create/elsewhere", nil), s.as(t, "auth/token/create/periodic", nil)
	long, err := base64.RawURLEncoding.DecodeString(parent.Token[len("hvs."):])
	noError(t, err)
	short, note := s.with(string(long[bytes.LastIndex(long, []byte("hvs.")):][:28])), fields{"text": "hello"}
	parent.post(t, "cubbyhole/a/note", note)
	custom.post(t, "cubbyhole/a/note", note)
	before, ofRole := short.get(t, lookupSelf), periodic.get(t, lookupSelf)
	return stages{
		held: func(t *testing.T, node *server) { node.with(parent.Token).rejects(t, "GET", lookupSelf, nil) },
		change: func(t *testing.T) {
			revoked.post(t, "auth/token/revoke-self", nil)
			once.get(t, lookupSelf)
			twice.get(t, lookupSelf)
		},
		after: func(t *testing.T) {
			equal(t, parent.get(t, lookupSelf), before, "accessor", "policies", "meta", "creation_time", "creation_ttl", "explicit_max_ttl", "path", "display_name", "renewable")
			for _, holder := range []*server{parent, short, custom} {
				equal(t, holder.get(t, "cubbyhole/a/note"), note, "text")
			}
			equal(t, periodic.post(t, "auth/token/renew-self", nil), fields{"lease_duration": 3 * 3600.0}, "lease_duration")
			equal(t, periodic.get(t, lookupSelf), ofRole, "path", "role")
			child.get(t, "secret/data/agent")
			twice.get(t, lookupSelf)
			s.post(t, "auth/token/revoke-accessor", fields{"accessor": before["accessor"]})
			for _, holder := range []*server{root, batch, revoked, revokedChild, once, twice, elsewhere, parent, short, child} {
				holder.rejects(t, "GET", lookupSelf, nil)
			}
		},
	}
}

func wrappedResponses(t *testing.T, s *raftSource) stages {
	const unwrap = "sys/wrapping/unwrap"
	creator := s.as(t, "auth/token/create", fields{"policies": []string{"app"}})
	wrap := func(method, path string) *server {
		var response struct {
			Info fields `json:"wrap_info"`
		}
		noError(t, json.Unmarshal(creator.body(t, method, path, "X-Vault-Wrap-TTL", "1h"), &response))
		return s.with(response.Info["token"])
	}
	secret := fields{"data": fields{"a": "b"}}
	s.post(t, "secret/data/wrapped", secret)
	kept, used, login := wrap("GET", "secret/data/wrapped"), wrap("GET", "secret/data/wrapped"), wrap("POST", "auth/token/create")
	return stages{
		held:   func(t *testing.T, node *server) { node.with(kept.Token).rejects(t, "POST", unwrap, nil) },
		change: func(t *testing.T) { used.post(t, unwrap, nil) },
		after: func(t *testing.T) {
			equal(t, kept.post(t, unwrap, nil), secret, "data")
			login.as(t, unwrap, nil).get(t, lookupSelf)
			kept.rejects(t, "POST", unwrap, nil)
			used.rejects(t, "POST", unwrap, nil)
		},
	}
}

// account is a leased database account.
type account struct {
	Lease string `json:"lease_id"`
	Data  struct{ Username, Password string }
}

func (s *server) account(t *testing.T, path string) (a account) {
	t.Helper()
	noError(t, json.Unmarshal(s.body(t, "GET", path), &a))
	return a
}

func (a account) logIn(db *dbtest.Server) error {
	_, err := db.Query(a.Data.Username, a.Data.Password, "SELECT 1")
	return err
}

func (a account) awaitRemoval(t *testing.T, db *dbtest.Server, within time.Duration) {
	t.Helper()
	testwait.Within(t, within, func() error {
		rows, err := db.Query(db.User, db.Password, "SELECT 1 FROM pg_roles WHERE rolname = '"+a.Data.Username+"'")
		if len(rows) > 0 {
			return errors.New("the account still exists")
		}
		return err
	})
}

func databaseAccounts(t *testing.T, s *raftSource, db *dbtest.Server) stages {
	const static = "database/static-creds/reports"
	s.connect(t, db)
	s.post(t, "database/config/inline", fields{"plugin_name": "postgresql-database-plugin", "connection_url": db.URL(db.User, db.Password, "postgres") + "?sslmode=disable", "allowed_roles": "*"})
	s.post(t, "database/roles/inline", fields{"db_name": "inline", "creation_statements": s.get(t, "database/roles/app")["creation_statements"]})
	db.Exec("CREATE ROLE reports LOGIN", "CREATE ROLE retired LOGIN")
	s.post(t, "database/static-roles/reports", fields{"db_name": "pg", "username": "reports", "rotation_period": "1h"})
	s.post(t, "database/static-roles/retired", fields{"db_name": "pg", "username": "retired", "rotation_schedule": "0 0 1 1 *"})
	holder := s.as(t, "auth/token/create", fields{"policies": []string{"app"}})
	kept, revoked := holder.account(t, "database/creds/app"), holder.account(t, "database/creds/app")
	reports := s.account(t, static)
	return stages{
		held: func(t *testing.T, node *server) {
			node.rejects(t, "GET", "database/creds/app", nil)
			node.rejects(t, "POST", "database/rotate-root/pg", nil)
			node.rejects(t, "POST", "database/rotate-role/reports", nil)
			noError(t, reports.logIn(db))
		},
		change: func(t *testing.T) {
			s.post(t, "sys/leases/revoke", fields{"lease_id": revoked.Lease, "sync": true})
			s.post(t, "database/rotate-root/pg", nil)
			s.post(t, "database/rotate-role/reports", nil)
			s.must(t, "DELETE", "database/static-roles/retired", nil)
			reports = s.account(t, static)
		},
		after: func(t *testing.T) {
			if s.account(t, static).Data != reports.Data {
				t.Error("the static role has another password")
			}
			noError(t, errors.Join(reports.logIn(db), kept.logIn(db), holder.account(t, "database/creds/app").logIn(db), holder.account(t, "database/creds/inline").logIn(db)))
			s.post(t, "database/rotate-role/reports", nil)
			noError(t, s.account(t, static).logIn(db))
			s.rejects(t, "GET", "database/static-creds/retired", nil)
			holder.post(t, "sys/leases/renew", fields{"lease_id": kept.Lease})
			holder.rejects(t, "POST", "sys/leases/renew", fields{"lease_id": revoked.Lease})
			holder.post(t, "auth/token/revoke-self", nil)
			kept.awaitRemoval(t, db, time.Minute)
		},
	}
}
