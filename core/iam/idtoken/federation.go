package idtoken

import (
	"cmp"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// FederatedIdentity returns what a cloud must trust to accept the tokens of one of the cluster's
// own clients, such as "sync:prod".
func FederatedIdentity(v *state.View, client string) (issuer, subject string, err error) {
	if issuer, err = federation.url(v); err != nil {
		return "", "", err
	}
	namespace, err := v.Path()
	return issuer, "plugin-identity:" + cmp.Or(namespace, "root") + ":" + client, err
}

// FederationToken returns a token for such a client. The keys must be in use.
func FederationToken(v *state.View, now time.Time, client, audience string) (string, error) {
	issuer, subject, err := FederatedIdentity(v, client)
	if err != nil {
		return "", err
	}
	return sign(&engine.Call{Now: now, Tx: recordsOf(v)}, federationKey, contents{
		issuer: issuer, subject: subject, audience: audience, ttl: defaultTTL, other: map[string]any{"nbf": now.Add(-time.Minute).Unix()},
	})
}

// ForMount returns the identity tokens of a mount.
func ForMount(m *mount.Mount) engine.Tokens {
	if m.Method {
		return mountTokens("auth:" + m.Accessor)
	}
	return mountTokens("secret:" + m.Accessor)
}

type mountTokens string

func (m mountTokens) client(qualifier string) string {
	return strings.TrimSuffix(string(m)+":"+qualifier, ":")
}

func (m mountTokens) Federated(call *engine.Call, qualifier string) (issuer, subject string, err error) {
	return FederatedIdentity(state.Whole(call.Tx).View, m.client(qualifier))
}

func (m mountTokens) Sign(call *engine.Call, qualifier, audience string) (string, error) {
	return FederationToken(state.Whole(call.Tx).View, call.Now, m.client(qualifier), audience)
}

func (mountTokens) IsOwn(call *engine.Call, issuer, keyID string) (bool, error) {
	if !strings.Contains(issuer, "/identity/oidc") {
		return false, nil
	}
	root := state.Whole(call.Tx).Root()
	if strings.HasPrefix(keyID, keyIDPrefix(root)) {
		return true, nil
	}
	for in := range root.Namespaces() { // restored keys have the prefix of another cluster
		switch own, err := entities.url(in); {
		case err == errNoIssuer:
		case err != nil || own == strings.TrimSuffix(issuer, "/plugins"):
			return true, err
		}
	}
	return false, nil
}
