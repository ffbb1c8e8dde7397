package database

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

// storedUsesTLS evaluates a record without the engine's defaults, as a node of 0.7.0 does.
func storedUsesTLS(t *testing.T, m *enginetest.Mount) bool {
	t.Helper()
	c, err := connectionNamed(m.State.Begin(), "db")
	if err != nil {
		t.Fatal(err)
	}
	s, err := settingsOf(c.Config, c.Current, engine.Options{})
	if err != nil {
		t.Fatal(err)
	}
	to, err := (&databases{drivers: drivers}).driverOf(c.Config.PluginName).Check(s)
	if err != nil || len(to) == 0 {
		t.Fatal(to, err)
	}
	for _, how := range to {
		if how == nil || how.InsecureSkipVerify {
			return false
		}
	}
	return true
}

// Redis and MongoDB got passwords without TLS unless a setting enabled it. Nothing is dialed here.
func TestTLSIsTheDefaultForRemoteServers(t *testing.T) {
	t.Parallel()
	redis := func(host string) object { return object{"plugin_name": "redis", "host": host} }
	at := func(kind, url string) object { return object{"plugin_name": kind, "connection_url": url} }
	remote, mongo, other := redis("db.example"), at("mongodb", "mongodb://db.example"), object{"allowed_roles": "x"}
	plain := with(remote, object{"tls": false})
	for name, c := range map[string]struct {
		writes []object
		tls    bool
	}{
		"PostgreSQL":              {[]object{at("postgresql", "postgresql://db.example/a")}, true},
		"MySQL":                   {[]object{at("mysql", "tcp(db.example)/")}, true},
		"MariaDB":                 {[]object{at("mariadb", "tcp(db.example)/")}, true},
		"Redis":                   {[]object{remote, other}, true},
		"Redis from Terraform":    {[]object{with(remote, object{"ca_cert": noCA})}, true},
		"Redis on loopback":       {[]object{redis("127.0.0.1"), redis("::1"), redis("localhost")}, false},
		"Redis leaves loopback":   {[]object{redis("localhost"), remote}, true},
		"Redis without TLS":       {[]object{plain, other, remote, redis("other.example")}, false},
		"Redis gives up TLS":      {[]object{remote, {"tls": false}}, false},
		"Redis is made stricter":  {[]object{plain, {"allow_insecure": false}}, true},
		"Redis is imported":       {[]object{with(remote, object{"allow_insecure": true}), other}, false},
		"Redis loses a TLS field": {[]object{with(remote, object{"tls_server_name": "a"}), {"tls_server_name": ""}}, true},
		"MongoDB":                 {[]object{mongo, other}, true},
		"MongoDB on loopback":     {[]object{at("mongodb", "mongodb://localhost,[::1]:2")}, false},
		"MongoDB partly remote":   {[]object{at("mongodb", "mongodb://localhost,db.example")}, true},
		"MongoDB with tls=false":  {[]object{at("mongodb", "mongodb://db.example/?tls=false"), other}, false},
		"MongoDB with ssl=false":  {[]object{at("mongodb", "mongodb://db.example/?ssl=false")}, false},
		"MongoDB loses tls=true":  {[]object{at("mongodb", "mongodb://db.example/?tls=true"), mongo}, true},
	} {
		m := enginetest.New(Engine())
		for _, fields := range c.writes {
			put(t, m, "config/db", with(fields, object{"username": "u", "password": "p", "verify_connection": false}))
		}
		if got := storedUsesTLS(t, m); got != c.tls {
			t.Errorf("%s: TLS is %v", name, got)
		}
	}
}

func TestStoredConnectionKeepsItsTransport(t *testing.T) {
	t.Parallel()
	for _, stored := range []*conclavev1.DatabaseConfig{
		{PluginName: "redis", Host: "db.example", Username: "u"},
		{PluginName: "redis", Host: "db.example", Username: "u", AllowInsecure: new(false)}, // it had no effect in 0.7.0
		{PluginName: "mongodb", ConnectionUrl: "mongodb://u:{{password}}@db.example", Username: "u"},
	} {
		m := enginetest.New(Engine())
		tx := m.State.Begin()
		(&connection{"id", false, &peerv1.DatabaseConnectionRecord{Config: stored, Current: &peerv1.DatabaseLogin{Username: "u", Password: "p"}}}).save(tx)
		tx.Put(configPath+"db", &engine.Record{Value: []byte("id")})
		m.State.Commit(tx)
		for _, change := range []object{{"allowed_roles": "x"}, {"password": "q"}, {"allow_insecure": false}} {
			shown := asJSON(t, m, call(t, m, engine.Read, "config/db", none))
			suggestions, err := m.Engine.Suggest(m.State.Begin())
			if storedUsesTLS(t, m) || shown["allow_insecure"] != true {
				t.Errorf("%v reads as %v before %v", stored, shown, change)
			}
			if len(suggestions) != 1 || !strings.Contains(suggestions[0].Fix, "allow_insecure=false") {
				t.Errorf("%v has the suggestions %v, %v", stored, suggestions, err)
			}
			put(t, m, "config/db", with(change, object{"verify_connection": false}))
		}
		shown := asJSON(t, m, call(t, m, engine.Read, "config/db", none))
		if !storedUsesTLS(t, m) || shown["connection_details"].(object)["tls"] != true {
			t.Errorf("%v reads as %v after the suggested fix", stored, shown)
		}
	}
}
