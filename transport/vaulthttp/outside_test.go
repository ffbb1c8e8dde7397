package vaulthttp_test

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/crypto/ocsp"

	"github.com/conclave-secrets/conclave/client/awsauth"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// outside is what exchanges can name besides what they keep: {{idp}}, an identity provider with a
// token {{jwt}}; {{kubernetes}}, an API that takes the same token for that of a service account;
// {{postgresql}}, a database with the password {{admin}} of its user "admin", and an account
// "billing"; and {{certificate}}, the authority of the certificate that the client has, with a list
// {{crl}}. {{ca_bundle}} is a CA with its key, which {{ocsp_request}} and {{ocsp_base64}} ask
// about.
func outside(t *testing.T, text string, u *user) map[string]string {
	known := map[string]string{}
	if strings.Contains(text, "{{jwt}}") {
		idp := testidp.New(t)
		known["idp"], known["jwt"] = idp.URL, idp.Sign(map[string]any{"sub": "build-7", "aud": "https://vault.example"})
		k8s := httptest.NewServer(http.HandlerFunc(review))
		t.Cleanup(k8s.Close)
		known["kubernetes"] = k8s.URL
	}
	if strings.Contains(text, "{{aws}}") {
		known["aws"], known["aws_login"] = awsAccount(t)
	}
	if strings.Contains(text, "{{certificate}}") {
		domain := testca.New(t, "prod.example")
		own := domain.SPIFFE("spiffe://prod.example/billing/api")
		pair, err := tls.X509KeyPair([]byte(own.PEM()), []byte(own.KeyPEM()))
		if err != nil {
			t.Fatal(err)
		}
		u.http.Transport.(*http.Transport).TLSClientConfig.Certificates = []tls.Certificate{pair}
		line := func(text string) string { return strings.ReplaceAll(text, "\n", `\n`) }
		known["certificate"], known["crl"] = line(domain.PEM()), line(domain.Revoke(1, domain.SPIFFE("spiffe://prod.example/gone")))
	}
	if strings.Contains(text, "{{ldap}}") {
		d := ldaptest.OpenLDAP(t)
		d.AddGroup("dev", d.AddUser("ann", d.BindPassword))
		known["ldap"], known["bindpass"] = d.PlainURL, d.BindPassword
	}
	if strings.Contains(text, "{{ca_bundle}}") {
		ca := testca.New(t, "Imported")
		request, err := ocsp.CreateRequest(ca.Certificate, ca.Certificate, nil)
		if err != nil {
			t.Fatal(err)
		}
		known["ca_bundle"] = strings.ReplaceAll(ca.PEM()+ca.KeyPEM(), "\n", `\n`)
		known["ocsp_request"], known["ocsp_base64"] = string(request), url.QueryEscape(base64.StdEncoding.EncodeToString(request))
	}
	if strings.Contains(text, "{{postgresql}}") {
		pg := dbtest.PostgreSQL(t)
		pg.Exec("CREATE ROLE billing LOGIN")
		known["postgresql"], known["admin"] = pg.Address(), pg.Password
	}
	return known
}

// awsAccount has the user "billing" and the role "deploy". It returns the fields that connect to
// it, and a login of the role.
func awsAccount(t *testing.T) (fields, login string) {
	server := iamtest.New(t)
	server.Reliable() // the responses are recorded
	server.Add("user", "/", "billing")
	keys := awsauth.Credentials(server.Session(server.Add("role", "/", "deploy"), "i-1"))
	signer := awsauth.Signer{ServerID: "conclave.example", Credentials: func(context.Context) (awsauth.Credentials, error) { return keys, nil }}
	input, err := signer.Input(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	config, _ := json.Marshal(server.Config())
	signed, _ := json.Marshal(input)
	return strings.Trim(string(config), "{}"), string(signed)
}

// review takes every token for that of one service account.
func review(w http.ResponseWriter, r *http.Request) {
	var ask map[string]any
	_ = json.NewDecoder(r.Body).Decode(&ask)
	ask["status"] = map[string]any{
		"authenticated": true, "audiences": []string{"conclave"},
		"user": map[string]any{"username": "system:serviceaccount:default:vault-auth", "uid": "aa9aa8ff-98d0-11e7-9bb7-0800276d99bf"},
	}
	w.WriteHeader(http.StatusCreated)
	_ = json.NewEncoder(w).Encode(ask)
}

// browse opens an address as a browser does, and returns what the identity provider sends it back
// with.
func browse(t *testing.T, address string) url.Values {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	a, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	_ = a.Body.Close()
	back, err := a.Location()
	if err != nil {
		t.Fatal(err)
	}
	return back.Query()
}
