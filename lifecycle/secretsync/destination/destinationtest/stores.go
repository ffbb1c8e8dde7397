package destinationtest

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/infisical/infisicaltest"
)

// Store is a running store, with access that bypasses the destination.
type Store struct {
	Settings *conclavev1.SyncDestination
	// Get returns the current value, and false if it is missing or deleted.
	Get func(name string) (string, bool)
	// Set writes a value as another user would.
	Set func(name, value string)
	// Writes counts changes, and ThrottleEvery rejects every nth request. Only stand-ins have them.
	Writes        func() int
	ThrottleEvery func(n int)
	// Reliable turns off the faults of a stand-in.
	Reliable func()
}

// StandIns start a stand-in for each type of store.
var StandIns = map[string]func(testing.TB) *Store{"aws": AWS, "azure": Azure, "infisical": Infisical}

// AWS starts a stand-in for AWS Secrets Manager.
func AWS(t testing.TB) *Store { return OfAWS(smtest.Start(t)) }

// OfAWS describes a stand-in that is running.
func OfAWS(s *smtest.Server) *Store {
	return &Store{
		Settings: &conclavev1.SyncDestination{
			Store: "aws", Url: s.URL, Region: smtest.Region, ClientId: s.Keys.AccessKeyID, Secret: s.Keys.SecretAccessKey, AllowLoopback: true,
		},
		Get: func(name string) (string, bool) {
			value := s.Value(name)
			return string(cmp.Or(value, new(sm.Value)).Bytes()), value != nil
		},
		Set:    func(name, value string) { s.Set(name, sm.Text(value)) },
		Writes: s.Writes, ThrottleEvery: s.ThrottleEvery, Reliable: s.Reliable,
	}
}

// Azure starts a stand-in for Azure Key Vault.
func Azure(t testing.TB) *Store { return OfAzure(t, azuretest.Start(t)) }

// OfAzure describes a stand-in that is running.
func OfAzure(t testing.TB, s *azuretest.Server) *Store {
	ca, err := os.ReadFile(s.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	return &Store{
		Settings: &conclavev1.SyncDestination{
			Store: "azure", Url: s.URL, LoginUrl: s.URL, Ca: string(ca), AllowLoopback: true,
			TenantId: azuretest.Tenant, ClientId: azuretest.ClientID, Secret: s.Credential,
		},
		Get: func(name string) (string, bool) {
			secret, ok := s.Get(name)
			return secret.Value, ok
		},
		Set:    func(name, value string) { s.Set(name, value) },
		Writes: s.Writes, ThrottleEvery: s.ThrottleEvery, Reliable: s.Reliable,
	}
}

// Infisical starts a stand-in for a self-hosted Infisical.
func Infisical(t testing.TB) *Store {
	s := infisicaltest.Start(t)
	s.Unlimited()
	return OfInfisical(s)
}

// OfInfisical describes a stand-in that is running.
func OfInfisical(s *infisicaltest.Server) *Store {
	return &Store{
		Settings: &conclavev1.SyncDestination{
			Store: "infisical", Url: s.URL, ProjectId: infisicaltest.Project, ProjectEnvironment: infisicaltest.Environment,
			ClientId: infisicaltest.ClientID, Secret: s.ClientSecret, AllowLoopback: true,
		},
		Get: func(name string) (string, bool) {
			secret, ok := s.Get(path.Dir(name), path.Base(name))
			return secret.Value, ok
		},
		Set:    func(name, value string) { s.Set(path.Dir(name), path.Base(name), value) },
		Writes: s.Writes, ThrottleEvery: s.ThrottleEvery, Reliable: s.Reliable,
	}
}

// Intercept puts a proxy in front of a store without TLS. The handler gets each request with a
// function that forwards it, even after its client has left. The proxy keeps no connection open, so
// its clients can run in virtual time.
func (s *Store) Intercept(t testing.TB, handle func(w http.ResponseWriter, r *http.Request, forward func())) {
	target, err := url.Parse(s.Settings.Url)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = cloud.Direct()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		handle(w, r, func() {
			detached := r.WithContext(t.Context())
			detached.Body = io.NopCloser(bytes.NewReader(body))
			proxy.ServeHTTP(w, detached)
		})
	}))
	server.Config.SetKeepAlivesEnabled(false)
	server.Start()
	t.Cleanup(server.Close)
	s.Settings.Url = server.URL
}
