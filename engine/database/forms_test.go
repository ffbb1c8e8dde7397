package database

import (
	"encoding/json"
	"maps"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

// object is a JSON object.
type object = map[string]any

// decode turns a JSON request into the input of its route.
func decode(t *testing.T, m *enginetest.Mount, path string, fields object) proto.Message {
	t.Helper()
	text, _ := json.Marshal(fields)
	for _, r := range m.Engine.Routes {
		if _, ok := r.Match(path); ok && r.Verb == engine.Write {
			in, err := r.Decode(text)
			if err != nil {
				t.Fatal(err)
			}
			return in
		}
	}
	t.Fatalf("no route for %s", path)
	return nil
}

func put(t *testing.T, m *enginetest.Mount, path string, fields object) {
	t.Helper()
	call(t, m, engine.Write, path, decode(t, m, path, fields))
}

func asJSON(t *testing.T, m *enginetest.Mount, out proto.Message) (fields object) {
	t.Helper()
	text, err := engine.Encoders(m.Engine.Routes)[out.ProtoReflect().Descriptor().FullName()](out)
	if err == nil {
		err = json.Unmarshal(text, &fields)
	}
	if err != nil {
		t.Fatal(err)
	}
	return fields
}

// Terraform's provider panicked on a lifetime that was a number, and planned a change for each
// field that did not read back. The HTTP forms are those of Vault 2.0.1.
func TestSettingsReadBack(t *testing.T) {
	t.Parallel()
	m := enginetest.New(Engine())
	const rules, encoded = `["~*","+@read"]`, "U0VMRUNUICd7e25hbWV9fScsICd7e3Bhc3N3b3JkfX0n"
	put(t, m, "config/pg", object{
		"plugin_name": "postgresql-database-plugin", "plugin_version": "v1.0.0", "verify_connection": false, "allowed_roles": "", "username": "u", "password": "p",
		"connection_url": "postgresql://{{username}}:{{password}}@db/x", "max_open_connections": 2, "max_idle_connections": 0, "max_connection_lifetime": "300s",
		"username_template": "", "disable_escaping": true, "password_authentication": "password", "root_rotation_statements": []string{encoded},
	})
	put(t, m, "config/cache", object{"plugin_name": "redis-database-plugin", "verify_connection": false, "host": "cache", "port": 6379, "tls": true, "insecure_tls": true})
	put(t, m, "roles/cache", object{"db_name": "cache", "creation_statements": []string{rules}})
	for _, tt := range []struct {
		path, field string
		http, grpc  any
	}{
		{"config/pg", "connection_details.max_connection_lifetime", "300s", 300.0},
		{"config/pg", "connection_details.max_open_connections", 2.0, 2.0},
		{"config/pg", "connection_details.password_authentication", "password", "password"},
		{"config/pg", "connection_details.disable_escaping", true, true},
		{"config/pg", "plugin_version", "v1.0.0", nil},
		{"config/pg", "verify_connection", false, nil},
		{"config/pg", "allowed_roles", []any{}, []any{}},
		{"config/pg", "root_credentials_rotate_statements", []any{encoded}, []any{"SELECT '{{name}}', '{{password}}'"}},
		{"config/cache", "connection_details.insecure_tls", true, nil},
		{"roles/cache", "creation_statements", []any{rules}, []any{"~*", "+@read"}},
		{"roles/cache", "connection_details", nil, nil},
	} {
		for overHTTP, want := range map[bool]any{true: tt.http, false: tt.grpc} {
			m.From.VaultAPI = overHTTP
			var got any = asJSON(t, m, call(t, m, engine.Read, tt.path, none))
			for name := range strings.SplitSeq(tt.field, ".") {
				got = got.(object)[name]
			}
			if !cmp.Equal(got, want) {
				t.Errorf("%s, %s, over HTTP %v: %#v, want %#v", tt.path, tt.field, overHTTP, got, want)
			}
		}
	}
}

func TestConnectionDetails(t *testing.T) {
	t.Parallel()
	const user = "{{username}}:{{password}}@"
	for _, tt := range []struct {
		config         object
		host           string
		port           float64
		database, rest string
	}{
		{object{"plugin_name": "postgresql", "connection_url": "postgresql://" + user + "db.example/a%20b%3F"}, "db.example", 5432, "a b?", "postgresql://db.example:5432/a%20b%3F?sslmode=verify-full"},
		{object{"plugin_name": "postgresql", "connection_url": "host=::1 port=6 user={{username}} password={{password}} dbname=x"}, "::1", 6, "x", "postgresql://[::1]:6/x?sslmode=prefer"},
		{object{"plugin_name": "postgresql", "connection_url": "postgresql://" + user + "a:1,b:2/x?sslmode=require&target_session_attrs=read-write&options=-crole%3Dadmin"}, "a", 1, "x", "postgresql://a:1,b:2/x?sslmode=require&target_session_attrs=read-write"},
		{object{"plugin_name": "mysql", "connection_url": user + "tcp(db.example)/"}, "db.example", 3306, "", "mysql://db.example:3306/"},
		{object{"plugin_name": "redis", "host": "cache", "tls": true}, "cache", 6379, "0", "rediss://cache:6379/0"},
	} {
		m := enginetest.New(Engine())
		put(t, m, "config/db", with(tt.config, object{"username": "admin", "password": canary, "allowed_roles": "*", "verify_connection": false}))
		put(t, m, "roles/plain", object{"db_name": "db"})
		put(t, m, "roles/app", object{"db_name": "db", "connection_details": true})
		if got := asJSON(t, m, m.Try(engine.Read, "creds/plain", none).Out); len(got) != 2 {
			t.Errorf("a role without connection_details returns %d fields", len(got))
		}
		got := asJSON(t, m, m.Try(engine.Read, "creds/app", none).Out)
		login := url.UserPassword(got["username"].(string), got["password"].(string))
		want := with(got, object{"host": tt.host, "port": tt.port, "database": tt.database, "database_url": strings.Replace(tt.rest, "//", "//"+login.String()+"@", 1)})
		if diff := cmp.Diff(want, got); diff != "" || len(got) != 6 {
			t.Errorf("%s: %d fields, %s", tt.rest, len(got), diff)
		}
	}
	odd := &driver.Account{Name: "a@b:c/d", Password: "p@ss:/?#% &+é"}
	u, err := url.Parse(driver.NewDetails("mysql", "db:1", "x").URLFor(odd))
	if password, _ := u.User.Password(); err != nil || u.User.Username() != odd.Name || password != odd.Password || u.Host != "db:1" {
		t.Errorf("special characters become %v, %v", u, err)
	}
}

func with(base, more object) object {
	all := maps.Clone(base)
	maps.Copy(all, more)
	return all
}
