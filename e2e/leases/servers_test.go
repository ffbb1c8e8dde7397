//go:build accept && linux

package leases

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type fields = map[string]any

// servers are a node and the databases that its tests share.
type servers struct {
	harness.Caller
	cluster          *harness.Cluster
	web              harness.Caller
	pg, maria, redis *dbtest.Server
}

// mount is a database mount of one test.
type mount struct {
	*testing.T
	*servers
	path string
}

// connect writes a connection and a role of the same name.
func (m *mount) connect(name, ttl string, config fields) {
	m.Helper()
	config["allowed_roles"], config["owner"], config["environment"] = "*", "shop", "prod"
	m.Must(m, "write", m.path+"/config/"+name, config)
	m.Must(m, "write", m.path+"/roles/"+name, fields{"db_name": name, "default_ttl": ttl})
}

func postgres(address, user, password string) fields {
	return fields{
		"plugin_name": "postgresql-database-plugin", "username": user, "password": password,
		"connection_url": "postgresql://{{username}}:{{password}}@" + address + "/postgres?sslmode=disable",
	}
}

func mariadb(s *dbtest.Server, user, password string) fields {
	return fields{"plugin_name": "mysql-database-plugin", "username": user, "password": password, "connection_url": "{{username}}:{{password}}@tcp(" + s.Address() + ")/"}
}

func redis(s *dbtest.Server, user, password string) fields {
	return fields{"plugin_name": "redis-database-plugin", "username": user, "password": password, "host": s.Host, "port": s.Port}
}

// account is what a role has issued.
type account struct {
	Username, Password string
	lease              string
	// expires is no earlier than the expiration of the lease.
	expires time.Time

	server  *dbtest.Server
	session *dbtest.Session
}

func (m *mount) credentials(ctx context.Context, path string) (*account, error) {
	a := new(account)
	r, err := m.Try(ctx, "read", m.path+"/"+path, nil, a)
	a.lease, a.expires = r.LeaseID, time.Now().Add(time.Duration(r.LeaseSeconds+1)*time.Second)
	return a, err
}

// open returns a new account with an open session.
func (m *mount) open(role string, s *dbtest.Server) *account {
	m.Helper()
	a, err := m.credentials(m.Context(), "creds/"+role)
	if err == nil {
		a.server = s
		a.session, err = s.Login(a.Username, a.Password)
	}
	if err == nil {
		err = m.query(a.server, a.session)
	}
	if err != nil {
		m.Fatal(err)
	}
	return a
}

// shorten lets the lease of an account expire in a second.
func (m *mount) shorten(a *account) {
	m.Helper()
	m.Must(m, "write", "sys/leases/renew", fields{"lease_id": a.lease, "increment": 1})
	a.expires = time.Now().Add(2 * time.Second)
}

func (m *mount) query(s *dbtest.Server, session *dbtest.Session) (err error) {
	statement := "SELECT 1"
	if s == m.redis {
		statement = "EXISTS key"
	}
	_, err = session.Query(statement)
	return err
}

func (m *mount) logsIn(s *dbtest.Server, user, password string) bool {
	session, err := s.Login(user, password)
	if err != nil {
		return false
	}
	defer session.Close()
	return m.query(s, session) == nil
}

// gone returns an error while an account can log in or use its session.
func (m *mount) gone(a *account) error {
	if login, session := m.logsIn(a.server, a.Username, a.Password), m.query(a.server, a.session) == nil; login || session {
		return fmt.Errorf("%s logs in: %v, its session works: %v", a.Username, login, session)
	}
	return nil
}

func (m *mount) awaitNoLeases(within time.Duration) {
	m.Helper()
	testwait.Within(m, within, func() error {
		out, err := m.Try(m.Context(), "list", "sys/leases/lookup", nil)
		if err == nil && bytes.Contains(out.Data, []byte(`"`+m.path+`/"`)) {
			err = fmt.Errorf("%s has leases", m.path)
		}
		return err
	})
}

func (m *mount) putFails(path string, input fields, want string) {
	m.Helper()
	if r, err := m.web.Try(m.Context(), "PUT", path, input); r.Status != http.StatusBadRequest || !bytes.Contains(r.Body, []byte(want)) {
		m.Errorf("%s: %v, want 400 with %q", path, err, want)
	}
}

// link is the network between the cluster and a server. Applications do not use it, so their
// sessions survive its outage.
type link struct {
	net.Listener
	mu   sync.Mutex
	down bool
	open []net.Conn
	// refused are the times of the logins during the outage.
	refused []time.Time
}

func newLink(t *testing.T, to string) *link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &link{Listener: listener}
	var group sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); l.set(true); group.Wait() })
	group.Go(func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			l.mu.Lock()
			var out net.Conn
			if !l.down {
				out, _ = net.Dial("tcp", to)
			}
			if out == nil {
				group.Go(func() { l.refuse(in) })
			} else {
				l.open = append(l.open, in, out)
				group.Go(func() { _, _ = io.Copy(in, out); _ = in.Close() })
				group.Go(func() { _, _ = io.Copy(out, in); _ = out.Close() })
			}
			l.mu.Unlock()
		}
	})
	return l
}

// refuse counts a login to PostgreSQL. After a broken connection the driver also sends a cancel
// request, which is not a login.
func (l *link) refuse(c net.Conn) {
	defer func() { _ = c.Close() }()
	const cancelRequest = 80877102
	var header [8]byte
	if _, err := io.ReadFull(c, header[:]); err == nil && binary.BigEndian.Uint32(header[4:]) != cancelRequest {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.refused = append(l.refused, time.Now())
	}
}

func (l *link) set(down bool) (refused []time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down = down; down {
		for _, c := range l.open {
			_ = c.Close()
		}
	}
	return l.refused
}
