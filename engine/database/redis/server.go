package redis

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// server is the one that the settings name, with its replicas.
type server struct {
	settings *driver.Settings
	address  string
	// cluster says that the server is a node of a Redis Cluster.
	cluster bool
	mu      sync.Mutex
	clients map[string]*redis.Client
}

func open(ctx context.Context, s *driver.Settings) (*server, error) {
	address, err := addressOf(s)
	if err != nil {
		return nil, err
	}
	out := &server{settings: s, address: address, clients: map[string]*redis.Client{}}
	info, err := out.client(address).Info(ctx, "cluster").Result()
	out.cluster = strings.Contains(info, "cluster_enabled:1")
	if err = explain(err); s.Owner != "" && (err == nil || engine.IsRejected(err)) {
		_, err = out.each(ctx, nil, out.endFormer)
	}
	if err != nil && !engine.IsRejected(err) { // a missing permission must not prevent revocations
		out.Close()
		return nil, err
	}
	return out, nil
}

// options are those of a client of one server.
func (s *server) options(address, user, password string) *redis.Options {
	o := &redis.Options{
		Addr: address, Username: user, Password: password, Protocol: 2, DialerRetries: 1, ContextTimeoutEnabled: true, DisableIdentity: true,
		PoolSize: 4, ConnMaxIdleTime: 2 * time.Minute, ConnMaxLifetime: s.settings.MaxLifetime,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
	if s.settings.MaxOpen > 0 {
		o.PoolSize = s.settings.MaxOpen
	}
	o.MaxIdleConns = s.settings.MaxIdle
	o.Dialer = s.dial
	return o
}

func (s *server) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := s.settings.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if s.settings.TLS == nil {
		return &bounded{Conn: c}, nil
	}
	t := s.settings.TLS.Clone()
	if t.ServerName == "" {
		t.ServerName, _, _ = net.SplitHostPort(address)
	}
	secure := tls.Client(c, t)
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = c.Close()
		if errors.Is(err, context.DeadlineExceeded) { // one without TLS waits for more
			err = fault.New(fault.Unavailable, "Redis: the TLS handshake timed out; the server may not use TLS on this port; enable TLS there, or set tls=false")
		}
		return nil, err
	}
	return &bounded{Conn: secure}, nil
}

// client returns that of a server, which is made once.
func (s *server) client(address string) *redis.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clients[address]
	if c == nil {
		user := s.settings.Username
		if user == "" {
			user = "default"
		}
		o := s.options(address, user, s.settings.Password)
		o.OnConnect = func(ctx context.Context, c *redis.Conn) error {
			_ = c.ClientSetName(ctx, session(s.settings)).Err() // Check reports a missing permission
			return nil
		}
		c = redis.NewClient(o)
		s.clients[address] = c
	}
	return c
}

// disconnect forgets the client of a server. After failed dials, a client fails without dialing for
// a while.
func (s *server) disconnect(address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.clients[address]; c != nil {
		_ = c.Close()
		delete(s.clients, address)
	}
}

// session names the connections of one leader: conclave-OWNER-TERM. Names of later terms are
// greater.
func session(s *driver.Settings) string {
	if s.Owner == "" {
		return "conclave"
	}
	sum := sha256.Sum256([]byte(s.Owner))
	return fmt.Sprintf("conclave-%x-%020d", sum[:8], s.Term)
}

// endFormer ends the connections of leaders of earlier terms, whose last commands would come late.
func (s *server) endFormer(ctx context.Context, c *redis.Client) error {
	name := session(s.settings)
	list, err := c.ClientList(ctx).Result()
	if err != nil {
		return err
	}
	for line := range strings.Lines(list) {
		client := map[string]string{}
		for part := range strings.FieldsSeq(line) {
			k, v, _ := strings.Cut(part, "=")
			client[k] = v
		}
		if other := client["name"]; strings.HasPrefix(other, name[:len(name)-20]) && other < name {
			if err := c.Do(ctx, "CLIENT", "KILL", "ID", client["id"]).Err(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clients {
		_ = c.Close()
	}
}

func (s *server) Ping(ctx context.Context) error {
	return explain(s.client(s.address).Ping(ctx).Err())
}
