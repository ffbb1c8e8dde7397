//go:build accept && linux

package compat

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/conclave-secrets/conclave/internal/dbtest"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// services are the database and the webhook receiver that a cluster's contents name.
type services struct {
	t                    *testing.T
	redis                *dbtest.Server
	redisHost, redisPort string
	webhook              string
	delivered            atomic.Pointer[delivery]
}

// delivery is a request to the webhook: what was signed, and the signature.
type delivery struct{ signed, signature string }

// newAccounts are the Redis users before a cluster manages them, in the format of ACL LIST.
var newAccounts = []string{"user conclave on >initial ~* &* +@all", "user app on >initial ~app:* +@read"}

// startServices starts services on free ports.
func startServices(t *testing.T) *services {
	return startServicesAt(t, "127.0.0.1:0", "127.0.0.1:0", newAccounts)
}

// startFixtureServices starts services at the addresses that are stored in the fixtures. No other
// test uses that network: see testnet.Reserve.
func startFixtureServices(t *testing.T, accounts []string) *services {
	return startServicesAt(t, "127.255.0.1:9379", "127.255.0.1:9380", accounts)
}

func startServicesAt(t *testing.T, redisAddress, webhookAddress string, accounts []string) *services {
	s := &services{t: t, redis: dbtest.Redis(t)}
	for _, account := range accounts {
		s.redis.Exec("ACL SETUSER " + strings.TrimPrefix(account, "user "))
	}
	database := listen(t, redisAddress)
	s.redisHost, s.redisPort, _ = net.SplitHostPort(database.Addr().String())
	go forward(database, s.redis.Address())

	web := &httptest.Server{Listener: listen(t, webhookAddress), Config: &http.Server{Handler: http.HandlerFunc(s.receive)}}
	web.Start()
	t.Cleanup(web.Close)
	s.webhook = web.URL
	return s
}

// listen waits for an address, which a concurrent run of the same test may have.
func listen(t *testing.T, address string) (l net.Listener) {
	testwait.Eventually(t, func() (err error) {
		l, err = net.Listen("tcp", address)
		return err
	})
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// forward passes connections on until the listener is closed.
func forward(l net.Listener, to string) {
	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src)
		_ = dst.Close()
	}
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", to)
		if err != nil {
			_ = client.Close()
			continue
		}
		go pipe(client, server)
		go pipe(server, client)
	}
}

func (s *services) receive(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a partial body fails the check of the signature
	signed := r.Header.Get("webhook-id") + "." + r.Header.Get("webhook-timestamp") + "." + string(body)
	s.delivered.Store(&delivery{signed, r.Header.Get("webhook-signature")})
}

// keep names the services for contents.txt.
func (s *services) keep(kept map[string]string) {
	kept["redis_host"], kept["redis_port"], kept["webhook"] = s.redisHost, s.redisPort, s.webhook
	kept["backups"] = s.t.TempDir()
}

func (s *services) query(command string) (all []string) {
	rows, err := s.redis.Query(s.redis.User, s.redis.Password, command)
	if err != nil {
		s.t.Fatal(err)
	}
	return slices.Concat(rows...)
}

// verify checks that uses.txt had its effects outside of the cluster.
func (s *services) verify(at *site) {
	s.t.Helper()
	testwait.Eventually(s.t, func() error {
		users := s.query("ACL USERS")
		if slices.Contains(users, at.kept["lease_user"]) || slices.Contains(users, at.kept["held_user"]) {
			return fmt.Errorf("the account of a revoked lease is among %v", users)
		}
		return nil
	})
	_, static := at.do(request{Method: http.MethodGet, Path: "database/static-creds/app"})
	for user, password := range map[string]any{"app": dig(static, "data.password"), at.kept["kept_user"]: at.kept["kept_password"]} {
		if _, err := s.redis.Query(user, fmt.Sprint(password), "EXISTS app:key"); err != nil {
			s.t.Errorf("%s cannot use the database: %v", user, err)
		}
	}

	d := s.delivered.Load()
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(at.kept["webhook_key"], "whsec_"))
	if d == nil || err != nil {
		s.t.Fatalf("the webhook got no request, or its key is invalid: %v", err)
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(d.signed))
	if d.signature != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
		s.t.Error("the webhook request is not signed with the key that the release made")
	}
}
