package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/driver/drivertest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func kind(s *dbtest.Server) *drivertest.Kind {
	return &drivertest.Kind{
		Driver: Driver(), Server: s, Hello: "EXISTS x",
		Locate: func(c *driver.Settings, address string) {
			c.Fields["host"], c.Fields["port"], _ = net.SplitHostPort(address)
		},
	}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	s := dbtest.Redis(t, dbtest.TLS)
	s.Exec("SET app:a apple", "ACL SETUSER maker on >maker +acl +client +info +ping")
	k := kind(s)
	k.Keepers, k.Names, k.Log = []string{"maker"}, []string{"v-token-é"}, s.Log
	k.Alice = "ACL SETUSER alice on >hers +@all"
	k.Nobody, k.Lacks = "ACL SETUSER nobody on >nobody +info", "lacks a permission"
	k.Role = &driver.Statements{Creation: []string{`["~app:*", "+@read", "(~shared:* +set)"]`}}
	k.Reads, k.Writes = "GET app:a", "SET app:a x"
	drivertest.Run(t, k)
}

func TestUsersAreSaved(t *testing.T) {
	t.Parallel()
	s := dbtest.Redis(t)
	k := kind(s)
	db := k.Open(t, k.Settings())
	a := &driver.Account{Name: "app", Password: "secret"}
	if err := db.Create(t.Context(), a, new(driver.Statements)); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Stop()
	s.Start()
	if err := db.Login(t.Context(), a); err != nil {
		t.Error(err)
	}
}

// Redis copies no users to replicas, and clients that read there could not log in.
func TestReplicas(t *testing.T) {
	t.Parallel()
	first := dbtest.Redis(t)
	replication := []string{"masteruser " + first.User, `masterauth "` + first.Password + `"`}
	second := dbtest.Redis(t, dbtest.With(append(replication, "replicaof "+first.Host+" "+strconv.Itoa(first.Port))...))
	testwait.Eventually(t, func() error {
		rows, err := first.Query(first.User, first.Password, "INFO replication")
		if err == nil && !strings.Contains(rows[0][0], "state=online") {
			err = errors.New("the replica is not there yet")
		}
		return err
	})
	a := &driver.Account{Name: "app", Password: "secret"}
	for _, s := range []*dbtest.Server{first, second} {
		k := kind(s)
		db := k.Open(t, k.Settings())
		if err := db.Create(t.Context(), a, new(driver.Statements)); err != nil {
			t.Fatal(fault.Detail(err))
		}
		for _, at := range []*dbtest.Server{first, second} {
			if _, err := at.Query(a.Name, a.Password, "GET x"); !errors.Is(err, redis.Nil) {
				t.Error(err)
			}
		}
		if err := driver.Revoke(t.Context(), db, a.Name, new(driver.Statements)); err != nil {
			t.Error(err)
		}
		if _, err := second.Query(a.Name, a.Password, "GET x"); err == nil || !strings.HasPrefix(err.Error(), "WRONGPASS") {
			t.Errorf("the user is there still: %v", err)
		}
	}
	passwordWithoutAReplica(t, first, second)
	k := kind(first)
	only := k.Settings() // the rules for addresses can forbid a replica
	only.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != first.Address() {
			return nil, fault.New(fault.Invalid, "this address is blocked")
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	if err := k.Open(t, only).Create(t.Context(), a, new(driver.Statements)); err != nil {
		t.Error(err)
	}
}

// A replica that failed during a rotation had the former password, and the server the new one: the
// connection could use neither.
func passwordWithoutAReplica(t *testing.T, first, second *dbtest.Server) {
	for _, s := range []*dbtest.Server{first, second} {
		s.Exec("ACL SETUSER keeper on >old +@all")
	}
	k := kind(first)
	c := k.Settings()
	c.Username, c.Password = "keeper", "old"
	db := k.Open(t, c)
	second.Exec("ACL SETUSER keeper -acl|setuser")
	if err := db.SetPassword(t.Context(), &driver.Account{Name: "keeper", Password: "new"}, nil); err == nil {
		t.Error("a replica has refused the change, and it succeeds")
	}
	var works []string
	for _, password := range []string{"old", "new"} {
		c.Password = password
		if db, err := open(t.Context(), c); err == nil {
			db.Close()
			works = append(works, password)
		}
	}
	if len(works) == 0 {
		t.Error("no password of the connection works any more")
	}
}

func TestServer(t *testing.T) {
	t.Parallel()
	s := dbtest.Redis(t)
	k := kind(s)
	db := k.Open(t, k.Settings())
	for _, name := range []string{"", "a b", "a\nuser x on nopass", `a"b`, "a'b"} {
		if err := db.Create(t.Context(), &driver.Account{Name: name, Password: "x"}, new(driver.Statements)); !fault.Is(err, fault.Precondition) {
			t.Errorf("%q: %v", name, err)
		}
	}
	t.Run("TLS", func(t *testing.T) {
		c := k.Settings()
		c.TLS = new(tls.Config)
		if _, err := open(t.Context(), c); err == nil || !strings.Contains(err.Error(), "may not use TLS on this port") {
			t.Error(err)
		}
	})
	t.Run("terms", func(t *testing.T) {
		c := k.Settings()
		c.Owner, c.Term = "cluster/database", 9
		old := k.Open(t, c).(*server).client(s.Address()).Conn()
		defer func() { _ = old.Close() }()
		if err := old.Ping(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		next := *c
		next.Term = 10
		k.Open(t, &next)
		if err := old.Ping(t.Context()).Err(); err == nil {
			t.Error("the session of the old leader goes on")
		}
	})
}

func TestCheckStatements(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		statement string
		ok        bool
	}{
		"Vault's":         {`["~*", "+@read"]`, true},
		"one rule":        {`+@all`, true},
		"no JSON":         {`["~*"`, false},
		"a password":      {`["~*", ">secret"]`, false},
		"no password":     {`["nopass"]`, false},
		"another state":   {`["off"]`, false},
		"a line":          {"[\"~*\\nuser x on nopass\"]", false},
		"quotes":          {`["~\"x"]`, false},
		"a placeholder":   {`["~{{name}}:*"]`, false},
		"read and write":  {`["%R~app:*", "%RW~own:*", "+get|x"]`, true},
		"words of a rule": {`["~* +@read"]`, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if err := Driver().CheckStatements(&driver.Statements{Creation: []string{tt.statement}}); (err == nil) != tt.ok {
				t.Error(err)
			}
		})
	}
	if err := Driver().CheckStatements(&driver.Statements{Revocation: []string{"x"}}); err == nil {
		t.Error("statements that nobody would run are taken")
	}
}
