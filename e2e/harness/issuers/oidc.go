//go:build linux

package issuers

import (
	"crypto/rand"
	"encoding/json"
	"net/url"
	"os"
	"os/exec"
	"testing"
)

// provider also lists its clients, for which OAuth has no request.
const provider = `import Provider from "oidc-provider";
const issuer = new URL(process.env.ISSUER), clients = new Map();
const provider = new Provider(issuer.origin, { features: {
  clientCredentials: { enabled: true },
  registration: { enabled: true, initialAccessToken: process.env.INITIAL },
  registrationManagement: { enabled: true },
} });
provider.on("registration_create.success", (_, c) => clients.set(c.clientId, c.clientName + c.grantTypes));
provider.on("registration_delete.success", (_, c) => clients.delete(c.clientId));
provider.use((ctx, next) => ctx.path === "/clients" ? ctx.body = [...clients.values()] : next());
provider.listen(issuer.port, issuer.hostname);
`

// startProvider downloads oidc-provider, and runs a script that uses it.
func startProvider(t testing.TB, script, variable string) *Server {
	node, s := find(t, "node", "nodejs"), newServer(t)
	install := exec.Command(find(t, "npm", "npm"), "install", "--prefix", s.Dir, "--ignore-scripts", "--no-audit", "--no-fund", "oidc-provider@9.16.1")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("npm: %v\n%s", err, out)
	}
	s.env, s.command = append(s.env, "ISSUER=http://"+s.Address, variable), []string{node, s.write("provider.mjs", script)}
	s.Start()
	return s
}

// OIDC downloads and starts oidc-provider, with one registered client. Stop loses its clients.
func OIDC(t testing.TB) *Issuer {
	initial := rand.Text()
	s := startProvider(t, provider, "INITIAL="+initial)
	var registration json.RawMessage
	s.must(s.request("POST", "/reg", "", initial, `{"client_name": "shop", "grant_types": ["client_credentials"], "response_types": [], "redirect_uris": []}`, &registration))
	s.must(os.Mkdir(s.path("registrations"), 0o700))
	s.write("registrations/first.json", string(registration))
	var first map[string]any
	s.must(json.Unmarshal(registration, &first))
	return &Issuer{
		Server: s, Recipe: "oidc-client", Value: first["client_secret"].(string), ID: first["client_id"].(string),
		Environment: []string{"OIDC_ISSUER=http://" + s.Address, "OIDC_INITIAL_TOKEN=" + initial, "OIDC_REGISTRATIONS=" + s.path("registrations")},
		Login: func(value, id string) error {
			return s.request("POST", "/token", url.QueryEscape(id), url.QueryEscape(value), "grant_type=client_credentials", nil)
		},
		Keys: func() (keys []string) {
			s.must(s.request("GET", "/clients", "", "", "", &keys))
			return keys
		},
	}
}
