//go:build accept && linux

package compat

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// The ports of the services, at their host. They are the same in testdata.
const (
	redisPort       = "9379"
	webPort         = "9380"
	iamPort         = "9381"
	awsPort         = "9382"
	azurePort       = "9383"
	infisicalPort   = "9384"
	ldapPort        = "9389"
	mysqlPort       = "9306"
	secondMySQLPort = "9307"
	postgreSQLPort  = "9432"
	overlapPort     = "9433"
)

// services are the external systems that a cluster's contents name.
type services struct {
	t         *testing.T
	host      string
	redis     *dbtest.Server
	delivered atomic.Pointer[delivery]
	systems
}

// serviceState is what the services held when a fixture was recorded.
type serviceState struct {
	// Accounts are the users of the database.
	Accounts []string `json:"accounts,omitempty"`
	// Entries are those of the directory server, by DN.
	Entries map[string]ldaptest.Attributes `json:"entries,omitempty"`
	IAM     json.RawMessage                `json:"iam,omitempty"`
	// StoreRequests rebuild the contents of AWS Secrets Manager.
	StoreRequests []storeRequest `json:"store_requests,omitempty"`
}

// delivery is a request to the webhook: what was signed, and the signature.
type delivery struct{ signed, signature string }

// newAccounts are the Redis users before a cluster manages them, in the format of ACL LIST.
var newAccounts = []string{"user conclave on >initial ~* &* +@all", "user app on >initial ~app:* +@read", "user mill on >initial ~* &* +@all"}

// anyHost returns an address for services that no fixture names.
func anyHost() string { return testnet.Reserve() + ".1" }

// startServices starts the services that the release needs, or returns nil. A nil state means new
// services.
func (r release) startServices(t *testing.T, host string, saved *serviceState) *services {
	if r.host == "" {
		return nil
	}
	saved = cmp.Or(saved, &serviceState{Accounts: newAccounts})
	s := startServices(t, host, saved.Accounts)
	if r.systems {
		s.startSystems(saved)
	}
	return s
}

// startServices starts the database and the web service.
func startServices(t *testing.T, host string, accounts []string) *services {
	s := &services{t: t, host: host, redis: dbtest.Redis(t)}
	for _, account := range accounts {
		s.redis.Exec("ACL SETUSER " + strings.TrimPrefix(account, "user "))
	}
	go forward(s.listen(redisPort), s.redis.Address())
	web := http.NewServeMux()
	web.HandleFunc("/{$}", s.receive)
	web.HandleFunc("/{receiver}", s.collect)
	s.serve(webPort, web)
	return s
}

func (s *services) state() serviceState {
	state := serviceState{Accounts: s.query("ACL LIST")}
	s.saveSystems(&state)
	return state
}

func (s *services) url(port string) string { return "http://" + net.JoinHostPort(s.host, port) }

func (s *services) serve(port string, handler http.Handler) {
	server := &httptest.Server{Listener: s.listen(port), Config: &http.Server{Handler: handler}}
	server.Start()
	s.t.Cleanup(server.Close)
}

// listen waits for a port, which a concurrent run of the same test may have.
func (s *services) listen(port string) (l net.Listener) {
	testwait.Within(s.t, 10*time.Minute, func() (err error) {
		l, err = net.Listen("tcp", net.JoinHostPort(s.host, port))
		return err
	})
	s.t.Cleanup(func() { _ = l.Close() })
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
	kept["redis_host"], kept["redis_port"], kept["webhook"] = s.host, redisPort, s.url(webPort)
	kept["backups"] = s.t.TempDir()
	kept["services"], kept["iam_id"], kept["iam_secret"] = s.host, s.iam.Admin.AccessKeyID, s.iam.Admin.SecretAccessKey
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
