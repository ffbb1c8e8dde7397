package kubeapi

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// Account is a directory with the files of a service account. The kubelet renews them, so they are
// read at each use.
type Account string

// OwnAccount is the service account of this process's pod.
const OwnAccount Account = "/var/run/secrets/kubernetes.io/serviceaccount/"

func (a Account) read(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join(string(a), name))
	return strings.TrimSpace(string(text)), err
}

// Token returns the current token.
func (a Account) Token() (string, error) { return a.read("token") }

// CA returns the certificates that verify the API server, in PEM.
func (a Account) CA() (string, error) { return a.read("ca.crt") }

// Client returns a client of the API server at host:port. It uses no proxy.
func (a Account) Client(address string) *Client {
	namespace, _ := a.read("namespace") // InPod checks it for those who need it
	return &Client{URL: "https://" + address, Transport: &accountTransport{account: a}, Token: a.Token, Namespace: namespace}
}

// Own returns the client of this process's pod. Outside a pod, its requests fail.
func Own() *Client {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	if host == "" {
		return &Client{Token: func() (string, error) {
			return "", errors.New("this node does not run in a pod: KUBERNETES_SERVICE_HOST is not set")
		}}
	}
	return OwnAccount.Client(net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT")))
}

// InPod is Own for a command that cannot work outside a pod.
func InPod() (*Client, error) {
	if c := Own(); c.Namespace != "" {
		return c, nil
	}
	return nil, errors.New("this command runs in a pod with a service account token; install it with the Helm chart")
}

// accountTransport reuses connections until the account's CA changes.
type accountTransport struct {
	account Account

	mu      sync.Mutex
	ca      string
	current *http.Transport
}

func (t *accountTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ca, err := t.account.CA()
	if err != nil {
		return nil, err
	}
	return t.trusting(ca).RoundTrip(r)
}

func (t *accountTransport) trusting(ca string) *http.Transport {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || t.ca != ca {
		roots, _ := pemtext.Pool(ca) // an empty pool trusts no server
		t.ca, t.current = ca, &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, TLSHandshakeTimeout: requestTimeout, IdleConnTimeout: time.Minute,
			// A watch is silent, so only a ping notices a lost connection.
			ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{SendPingTimeout: nodeTimeout},
		}
	}
	return t.current
}
