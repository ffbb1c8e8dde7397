//go:build accept && linux

package leases

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/dbtest"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

type fields = map[string]any

// servers are a node and the databases that its tests share.
type servers struct {
	cluster          *harness.Cluster
	client           *client.Client
	pg, maria, redis *dbtest.Server
}

// mount is a database mount of one test.
type mount struct {
	*testing.T
	*servers
	path string
}

func (m *mount) try(path string, input fields) error {
	_, err := m.client.Call(m.Context(), "write", path, input)
	return err
}

func (m *mount) write(path string, input fields) {
	m.Helper()
	if err := m.try(path, input); err != nil {
		m.Fatalf("%s: %v", path, err)
	}
}

// connect writes a connection and a role of the same name.
func (m *mount) connect(name, ttl string, config fields) {
	m.Helper()
	config["allowed_roles"] = "*"
	m.write(m.path+"/config/"+name, config)
	m.write(m.path+"/roles/"+name, fields{"db_name": name, "default_ttl": ttl})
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
	r, err := m.client.Generic().Call(ctx, &conclavev1.CallRequest{Verb: "read", Path: m.path + "/" + path})
	if err != nil {
		return nil, err
	}
	a := &account{lease: r.Lease.GetId(), expires: time.Now().Add(time.Duration(r.Lease.GetTtl()+1) * time.Second)}
	return a, json.Unmarshal(r.Output, a)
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
	m.write("sys/leases/renew", fields{"lease_id": a.lease, "increment": 1})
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
		out, err := m.client.Call(m.Context(), "list", "sys/leases/lookup", nil)
		if err == nil && bytes.Contains(out, []byte(`"`+m.path+`/"`)) {
			err = fmt.Errorf("%s has leases", m.path)
		}
		return err
	})
}

// put sends a request to Vault's HTTP API.
func (m *mount) put(path string, input fields) (status int, body string) {
	m.Helper()
	text, _ := json.Marshal(input)
	r, err := http.NewRequestWithContext(m.Context(), http.MethodPut, m.cluster.Nodes[0].HTTP()+"/v1/"+path, bytes.NewReader(text))
	if err != nil {
		m.Fatal(err)
	}
	r.Header.Set("X-Vault-Token", m.cluster.RootToken)
	response, err := harness.HTTPS(m, string(m.cluster.Config().CA)).Do(r)
	if err != nil {
		m.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	if text, err = io.ReadAll(response.Body); err != nil {
		m.Fatal(err)
	}
	return response.StatusCode, string(text)
}

func (m *mount) putFails(path string, input fields, want string) {
	m.Helper()
	if status, body := m.put(path, input); status != http.StatusBadRequest || !strings.Contains(body, want) {
		m.Errorf("%s: %d %s, want 400 with %q", path, status, body, want)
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
