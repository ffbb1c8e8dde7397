package scenarios_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/cloud/azure"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestConfiguringIsNotReading(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.put("open", "1")
	f.put("closed", "1")
	f.add(f.settings())
	f.await("current current:2")
	f.store.Intercept(t, func(_ http.ResponseWriter, _ *http.Request, forward func()) { forward() })
	redirected := f.settings() // through the caller's proxy
	for name, rules := range map[string]string{
		"nothing":  "",
		"metadata": `path "secret/metadata/*" { capabilities = ["read", "list"] }`,
		"wrapped":  "path \"secret/data/*\" {\n capabilities = [\"read\"]\n min_wrapping_ttl = \"1s\"\n}",
	} {
		other := f.caller(name, mayConfigure+rules)
		other.rejects("sys/sync/own", redirected, "may read none")
		other.rejects("sys/sync/out", redirected, "may read none")
		other.rejects("sys/sync/out/plan", new(conclavev1.SyncPlanRequest), "may read none")
	}

	// A caller who may read one secret redirects the sync. An operator's requests lend it nothing.
	f.caller("partial", mayConfigure+mayRead+`path "secret/data/app/closed*" { capabilities = ["deny"] }`).add(redirected)
	f.JSON(engine.Write, "sys/sync/out/pause", "")
	f.JSON(engine.Write, "sys/sync/out/resume", "")
	for _, name := range []string{"closed", "closed-later", "open"} {
		f.put(name, "2")
	}
	f.JSON(engine.Write, "sys/sync/out/check", `{"repair": true}`)
	f.settle("degraded blocked:1 current:1")
	f.expect("open", "2", "closed", "1", "closed-later", "")
}

func TestSyncStopsWithItsAuthor(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(f, author *fixture){
		"policy":     func(f, _ *fixture) { f.policy("author", mayConfigure) },
		"revocation": func(_, author *fixture) { author.JSON(engine.Write, "auth/token/revoke-self", "") },
		"expiration": func(f, _ *fixture) { f.later(2 * time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, destinationtest.AWS(t))
			author := f.caller("author", mayConfigure+mayRead)
			f.put("a", "1")
			author.add(f.settings())
			f.await("current current:1")
			end(f, author)
			f.put("a", "2")
			f.await("stopped blocked:1")
			f.expect("a", "1")
			f.add(f.settings())
			f.await("current current:1")
			f.expect("a", "2")
		})
	}
}

func TestSyncOutlivesALoginByItsEntity(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t), coretest.Options{Methods: []engine.Engine{userpass.WeakEngine()}})
	password := randpass.New()
	f.policy("author", mayConfigure+mayRead)
	f.JSON(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	f.JSON(engine.Write, "auth/userpass/users/ann", `{"token_policies": "author", "token_ttl": "1h", "password": "`+password+`"}`)
	login := f.Must(engine.Write, "auth/userpass/login/ann", &conclavev1.UserpassLoginRequest{Password: password}).(*conclavev1.LoginResponse)
	f.put("a", "1")
	f.by(login.Token).add(f.settings())
	f.await("current current:1")
	f.later(2 * time.Hour)
	f.await("stopped blocked:1")
	entity := "identity/entity/id/" + login.EntityId
	f.JSON(engine.Write, entity, `{"policies": ["author"]}`)
	f.put("a", "2")
	f.await("current current:1")
	f.JSON(engine.Write, entity, `{"disabled": true}`)
	f.put("a", "3")
	f.await("stopped blocked:1")
	f.expect("a", "2")
}

// The value was already decrypted when the permission was removed.
func TestPermissionIsEvaluatedAfterTheStoreResponds(t *testing.T) {
	t.Parallel()
	store := destinationtest.AWS(t)
	held := holdOnce(t, store, func(*http.Request) bool { return true })
	f := setUp(t, store)
	f.put("closed", "1")
	f.caller("author", mayConfigure+mayRead).add(f.settings())
	release := <-held
	f.policy("author", mayConfigure+`path "secret/data/app/open" { capabilities = ["read"] }`)
	release()
	f.put("open", "1")
	f.later(time.Hour) // the check waits for the attempt
	f.awaitCheck()
	f.expect("closed", "", "open", "1")
}

func TestIdentityTokens(t *testing.T) {
	t.Parallel()
	var presented atomic.Value
	server := smtest.Start(t)
	server.Trust(func(role, token string) bool { presented.Store(token); return role == testRole })
	amazon, microsoft := destinationtest.OfAWS(server), destinationtest.Azure(t)
	amazon.Settings.ClientId, amazon.Settings.RoleArn, amazon.Settings.LoginUrl = "", testRole, server.URL
	microsoft.Settings.LoginUrl = federateAzure(t, microsoft.Settings, &presented)
	for _, store := range []*destinationtest.Store{amazon, microsoft} {
		store.Settings.Secret, store.Settings.IdentityToken = "", true
		f := setUp(t, store)
		f.put("a", "1")
		f.rejects("sys/sync/out", f.settings(), "identity/oidc/config")
		f.JSON(engine.Write, "identity/oidc/config", `{"issuer": "https://conclave.example.com"}`)
		f.add(f.settings())
		f.await("current current:1")
		f.expect("a", "1")
		claims, _ := base64.RawURLEncoding.DecodeString(strings.Split(presented.Load().(string), ".")[1])
		subject := "plugin-identity:root:sync:out@" + path.Base(store.Settings.Url) + "@" + path.Base(store.Settings.LoginUrl)
		if f.status().Subject != subject || !strings.Contains(string(claims), strconv.Quote(subject)) || !strings.Contains(string(claims), f.kind().Audience) {
			t.Errorf("the token says %s, and the status %s", claims, f.status().Subject)
		}
	}
}

const testRole = "arn:aws:iam::123456789012:role/sync"

// federateAzure starts a login service that stores the assertion, and returns the vault's token.
func federateAzure(t *testing.T, d *conclavev1.SyncDestination, presented *atomic.Value) (address string) {
	transport, _ := outbound.Terms{CA: d.Ca, Loopback: true}.Transport(d.LoginUrl)
	application := azure.Application{Transport: transport, Authority: d.LoginUrl, Tenant: d.TenantId, ClientID: d.ClientId}
	tokens := application.WithSecret(d.Secret)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		presented.Store(r.PostFormValue("client_assertion"))
		granted, _, err := tokens(r.Context(), "https://vault.azure.net")
		if err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintf(w, `{"access_token": %q, "expires_in": 3599}`, granted)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestTokenFileIsTheNodesChoice(t *testing.T) {
	t.Parallel()
	store, file := destinationtest.Azure(t), filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(store.Settings.Secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f := setUp(t, store, coretest.Options{TokenFiles: map[string]secretsync.TokenFile{
		"pod": {Path: file, Hosts: []string{path.Base(store.Settings.Url)}}, "unlisted": {Path: file},
	}})
	f.put("a", "1")
	in := f.settings()
	for name, message := range map[string]string{file: "sync_token_file block in the configuration", "unlisted": "do not include"} {
		in.Destination.Secret, in.Destination.TokenFile = "", name
		f.rejects("sys/sync/out", in, message)
	}
	in.Destination.TokenFile = "pod"
	f.add(in)
	f.await("current current:1")
	f.expect("a", "1")

	f.JSON(engine.Write, "sys/namespaces/team", "")
	f.Namespace, in.Destination.AllowLoopback = "team", false
	f.rejects("sys/sync/out", in, "only the root namespace can use token_file")
}

func TestSecretThatRequiresApprovalIsNotSynced(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.JSON(engine.Write, "identity/entity", `{"name": "bob"}`)
	require := func(name string) {
		f.JSON(engine.Write, "sys/approval-requirements/secret/app/"+name, `{"approvers": ["bob"]}`)
	}
	f.put("before", "1")
	f.put("after", "1")
	require("before")
	f.add(f.settings())
	f.await("current current:1")
	require("after")
	f.await("degraded blocked:1")
	f.put("after", "2")
	f.JSON(engine.Write, "sys/sync/out/check", `{"repair": true}`)
	f.await("degraded blocked:1")
	f.expect("before", "", "after", "1")
}
