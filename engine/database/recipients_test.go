package database

import (
	"maps"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// Who may write settings could lead a connection to a server of theirs, and had its password sent
// there. No server is asked here.
func TestPasswordStaysWithItsServer(t *testing.T) {
	t.Parallel()
	one, other := testca.New(t, "one").PEM(), testca.New(t, "other").PEM()
	const url = "postgresql://{{username}}:{{password}}@db.example:5432/shop"
	postgresql := &conclavev1.DatabaseConfig{PluginName: "postgresql", ConnectionUrl: url, TlsCa: one + other}
	mysql := &conclavev1.DatabaseConfig{PluginName: "mysql", ConnectionUrl: "{{username}}:{{password}}@tcp(db.example:3306)/"}
	redis := &conclavev1.DatabaseConfig{PluginName: "redis", Host: "db.example", Tls: true}
	type config = conclavev1.DatabaseConfig
	tests := map[string]struct {
		from, change *config
		kept         bool
	}{
		"the same":            {postgresql, &config{ConnectionUrl: url, TlsCa: one + other}, true},
		"other settings":      {postgresql, &config{AllowedRoles: []string{"x"}, MaxOpenConnections: 9}, true},
		"another database":    {postgresql, &config{ConnectionUrl: strings.Replace(url, "shop", "x", 1)}, true},
		"another host":        {postgresql, &config{ConnectionUrl: strings.Replace(url, "db.", "x.", 1)}, false},
		"another port":        {postgresql, &config{ConnectionUrl: strings.Replace(url, "5432", "1", 1)}, false},
		"one more host":       {postgresql, &config{ConnectionUrl: strings.Replace(url, "5432", "5432,x.example:5432", 1)}, false},
		"any name":            {postgresql, &config{ConnectionUrl: url + "?sslmode=verify-ca"}, false},
		"its name":            {postgresql, &config{TlsServerName: "db.example"}, true},
		"another name":        {postgresql, &config{TlsServerName: "x.example"}, false},
		"fewer authorities":   {postgresql, &config{TlsCa: other}, true},
		"more authorities":    {postgresql, &config{TlsCa: one + other + testca.New(t, "more").PEM()}, false},
		"public authorities":  {postgresql, &config{Given: []string{"tls_ca"}}, false},
		"no authority":        {postgresql, &config{TlsSkipVerify: true}, false},
		"MySQL, parameters":   {mysql, &config{ConnectionUrl: mysql.ConnectionUrl + "app?timeout=1s"}, true},
		"MySQL, another host": {mysql, &config{ConnectionUrl: strings.Replace(mysql.ConnectionUrl, "db.", "x.", 1)}, false},
		"MySQL, no TLS":       {mysql, &config{ConnectionUrl: mysql.ConnectionUrl + "?tls=false"}, false},
		"MySQL, perhaps TLS":  {mysql, &config{ConnectionUrl: mysql.ConnectionUrl + "?tls=preferred"}, false},
		"Redis, another host": {redis, &config{Host: "x.example"}, false},
		"Redis, another port": {redis, &config{Port: 1}, false},
		"Redis, the usual":    {redis, &config{Port: 6379}, true},
		"Redis, no TLS":       {redis, &config{Given: []string{"tls"}}, false},
		"another kind":        {redis, &config{PluginName: "mysql", ConnectionUrl: mysql.ConnectionUrl, Given: []string{"host", "tls"}}, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m := enginetest.New(Engine())
			write := func(c *config, password string) error {
				c = proto.CloneOf(c)
				c.Password, c.VerifyConnection = password, new(bool)
				_, err := m.Call(engine.Write, "config/db", c)
				return err
			}
			first := proto.CloneOf(tt.from)
			first.Username = "root"
			if err := write(first, "first"); err != nil {
				t.Fatal(err)
			}
			before := maps.Clone(m.State.Records())
			err := write(tt.change, "")
			if (err == nil) != tt.kept || err != nil && !strings.Contains(err.Error(), "include password in the request") {
				t.Error(err)
			}
			if !tt.kept && string(before[connectionPath+connectionID(m)].Value) != string(m.State.Records()[connectionPath+connectionID(m)].Value) {
				t.Error("a refused change is stored")
			}
			if err := write(tt.change, "second"); err != nil {
				t.Errorf("with the password: %v", err)
			}
		})
	}
}

// The password of a rotation under way is tried whenever the other one is refused, and so a new
// server was told it.
func TestPendingPasswordStaysWithItsServer(t *testing.T) {
	t.Parallel()
	m, f := mounted(t)
	r := m.Try(engine.Write, "rotate-root/db", &conclavev1.DatabaseRotateRootRequest{WithoutBackup: true})
	if r.Err != nil || !m.State.Commit(r.Tx) {
		t.Fatal(r.Err)
	}
	moved := &conclavev1.DatabaseConfig{ConnectionUrl: "fake://{{username}}:{{password}}@other", Password: "first"}
	call(t, m, engine.Write, "config/db", moved)
	if err := m.Settle(r.Intent); err != nil {
		t.Fatal(err)
	}
	if !f.logsIn("root", "first") {
		t.Error("the new server has got the password that was meant for the one before")
	}
	if _, _, err := m.Lease(engine.Read, "creds/app", none); err != nil {
		t.Error(err)
	}
}
