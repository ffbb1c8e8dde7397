//go:build accept && linux

package compat

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/crypto/acme"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testsupport/dnstest"
)

// acmeClient returns a client whose account has the key of a kept certificate. It connects to this
// node whatever the directory's URL is.
func (s *site) acmeClient(who string) *acme.Client {
	block, _ := pem.Decode([]byte(s.kept[who+".key"]))
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		s.Fatal(err)
	}
	transport := &http.Transport{DialTLSContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return (&tls.Dialer{Config: &s.tls}).DialContext(ctx, network, strings.TrimPrefix(s.url, "https://"))
	}}
	s.Cleanup(transport.CloseIdleConnections)
	return &acme.Client{Key: key.(crypto.Signer), HTTPClient: &http.Client{Transport: transport}, DirectoryURL: "https://localhost/v1/pki/roles/server/acme/directory"}
}

func (s *site) acmeRegister(who, bindingID, bindingKey string) error {
	key, err := base64.RawURLEncoding.DecodeString(bindingKey)
	if err == nil {
		account := &acme.Account{ExternalAccountBinding: &acme.ExternalAccountBinding{KID: bindingID, Key: key}}
		_, err = s.acmeClient(who).Register(s.Context(), account, acme.AcceptTOS)
	}
	return err
}

// acmeOrder gets a certificate with dns-01, and writes it to NAME.crt.
func (s *site) acmeOrder(who, name string) error {
	ctx, client := s.Context(), s.acmeClient(who)
	var record atomic.Value
	record.Store("")
	resolver := dnstest.Start(s, dnstest.Zone{
		Address: func(string) netip.Addr { return netip.Addr{} },
		TXT:     func(string) []string { return []string{record.Load().(string)} },
	})
	s.run(fmt.Sprintf(`POST pki/config/acme {"dns_resolver": %q}`, resolver))
	order, err := client.AuthorizeOrder(ctx, acme.DomainIDs(name))
	if err != nil {
		return err
	}
	authorization, err := client.GetAuthorization(ctx, order.AuthzURLs[0])
	if err != nil {
		return err
	}
	challenge := authorization.Challenges[slices.IndexFunc(authorization.Challenges, func(c *acme.Challenge) bool { return c.Type == "dns-01" })]
	text, err := client.DNS01ChallengeRecord(challenge.Token)
	if err != nil {
		return err
	}
	record.Store(text)
	if _, err := client.Accept(ctx, challenge); err != nil {
		return err
	}
	if _, err := client.WaitOrder(ctx, order.URI); err != nil {
		return err
	}
	key, err := ca.NewKey()
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
	if err != nil {
		return err
	}
	chain, _, err := client.CreateOrderCert(ctx, order.FinalizeURL, csr, false)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(s.cluster.Home(), name+".crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain[0]}), 0o600)
}
