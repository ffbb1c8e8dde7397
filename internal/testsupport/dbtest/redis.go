package dbtest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

// Redis starts a server that keeps its users in a file, as ACL SAVE needs. Only the administrator
// can log in at first.
func Redis(t testing.TB, opts ...Option) *Server {
	t.Helper()
	program := find(t, "redis-server", "redis-server")
	redis.SetLogger(silent{}) // it tells of each attempt to connect
	s, o := newServer(t, opts)
	s.program, s.hello = program, "PING"
	users := fmt.Sprintf("user default off\nuser %s on #%x ~* &* +@all\n", s.User, sha256.Sum256([]byte(s.Password)))
	if !o.noACLFile {
		s.write("users.acl", users)
		users = "aclfile " + s.path("users.acl")
	}
	lines := []string{users, "bind " + s.Host, "dir " + s.Dir, `save ""`, "repl-diskless-sync-delay 0"}
	if o.tls {
		lines = append(lines, "port 0", fmt.Sprintf("tls-port %d", s.Port), "tls-cert-file "+s.path("server.pem"), "tls-key-file "+s.path("server.key"),
			"tls-ca-cert-file "+s.path("ca.pem"), "tls-auth-clients no", "tls-replication yes")
	} else {
		lines = append(lines, fmt.Sprintf("port %d", s.Port))
	}
	s.write("redis.conf", strings.Join(append(lines, o.settings...), "\n")+"\n")
	s.args = []string{s.path("redis.conf")}
	s.login = s.loginRedis
	s.Start()
	return s
}

type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}

func (s *Server) loginRedis(ctx context.Context, user, password string) (*Session, error) {
	options := &redis.Options{Addr: s.Address(), Username: user, Password: password, PoolSize: 1, MaxRetries: -1, DisableIdentity: true}
	if s.CA != "" {
		options.TLSConfig = s.TLSConfig()
	}
	c := redis.NewClient(options)
	one := c.Conn()
	if err := one.Ping(ctx).Err(); err != nil && !strings.HasPrefix(err.Error(), "NOPERM") { // it may log in, and not send PING
		_ = c.Close()
		return nil, err
	}
	query := func(ctx context.Context, command string) ([][]string, error) {
		var words []any
		for word := range strings.FieldsSeq(command) {
			words = append(words, word)
		}
		answer, err := one.Do(ctx, words...).Result()
		if err != nil {
			return nil, err
		}
		list, ok := answer.([]any)
		if !ok {
			list = []any{answer}
		}
		rows := make([][]string, len(list))
		for i, v := range list {
			rows[i] = []string{fmt.Sprint(v)}
		}
		return rows, nil
	}
	return &Session{query, func() { _, _ = one.Close(), c.Close() }}, nil
}
