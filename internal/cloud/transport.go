package cloud

import (
	"bytes"
	"crypto/tls"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/testguard"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// TLSFiles are the TLS settings for a service that the node's own configuration names.
type TLSFiles struct {
	// CA replaces the system CAs.
	CA               string
	Certificate, Key string
	ServerName       string
}

// Transport reads the files and returns a transport that keeps no connection. Unlike those of
// internal/outbound it connects to any address, so never use it for an address from the API.
func (f TLSFiles) Transport() (*http.Transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: f.ServerName}
	if f.CA != "" {
		bundle, err := textfile.Read(f.CA)
		if err != nil {
			return nil, fault.New(fault.Unavailable, "cannot read the CA certificates: %v", err)
		}
		var ok bool
		if config.RootCAs, ok = pemtext.Pool(string(bundle)); !ok {
			return nil, fault.New(fault.Unavailable, "%s contains no PEM certificate", f.CA)
		}
	}
	if f.Certificate != "" {
		pair, err := f.Pair()
		if err != nil {
			return nil, fault.New(fault.Denied, "cannot load the client certificate %s: %v", f.Certificate, err)
		}
		// Certificates would be withheld from a server that names other CAs.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return &http.Transport{Proxy: secureProxy, TLSClientConfig: config, DisableKeepAlives: true}, nil
}

// Pair loads the client certificate and its key.
func (f TLSFiles) Pair() (tls.Certificate, error) {
	certificate, err := textfile.Read(f.Certificate)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.Read(f.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return pemtext.KeyPair(string(certificate), string(key))
}

// Direct returns a transport for a machine's metadata service, which no proxy may see.
func Direct() *http.Transport { return &http.Transport{Proxy: noProxy, DisableKeepAlives: true} }

// noProxy is also where tests are guarded: a transport calls it before it resolves or sends
// anything.
func noProxy(r *http.Request) (*url.URL, error) {
	testguard.Enforce(r.URL.Hostname())
	return nil, nil
}

// secureProxy honors HTTPS_PROXY. Only local servers and metadata services use plain HTTP, and
// their responses have credentials.
func secureProxy(r *http.Request) (*url.URL, error) {
	if r.URL.Scheme != "https" {
		return noProxy(r)
	}
	return EnvironmentProxy(r)
}

// EnvironmentProxy is http.ProxyFromEnvironment with the guard for tests.
func EnvironmentProxy(r *http.Request) (*url.URL, error) {
	testguard.Enforce(r.URL.Hostname())
	return http.ProxyFromEnvironment(r)
}

// Client returns the HTTP client for a vendor's library, which must never use its default client.
// It follows no redirect, and bounds the size of responses.
func Client(transport http.RoundTripper) *http.Client {
	return &http.Client{
		Transport:     Sender(func(r *http.Request) (*Response, error) { return Do(transport, r, maxResponse) }),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// Sender adapts a function to http.RoundTripper.
type Sender func(*http.Request) (*Response, error)

// RoundTrip implements http.RoundTripper.
func (s Sender) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := s(r)
	if err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: response.Status, Status: strconv.Itoa(response.Status), Header: response.Header, Request: r,
		Body: io.NopCloser(bytes.NewReader(response.Body)), ContentLength: int64(len(response.Body)),
	}, nil
}
