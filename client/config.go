package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Config says where a cluster is and who asks.
type Config struct {
	// Addresses are the nodes to talk to, host:port each. One is enough; more keep calls going when
	// a node is lost. A name of SRV records, such as _conclave._tcp.example.com, stands for the
	// nodes that DNS lists there.
	//
	// A client of a saved context also learns the cluster's other nodes, and uses them while none
	// of these addresses works. It also follows a failover to the follower cluster. Assigning to
	// Addresses turns both off.
	Addresses []string `json:"addresses"`
	// InOrder prefers the first address, for lists that begin with the nearest node. Otherwise each
	// client prefers a random one of the nearest, so that many clients spread over them.
	InOrder bool `json:"in_order,omitempty"`
	// Cluster is the id that nodes must prove, besides having a certificate of the CA. Empty leaves
	// it to the CA.
	Cluster string `json:"cluster,omitempty"`
	// Namespace is the tenant whose secrets are meant; empty is the root.
	Namespace string `json:"namespace,omitempty"`
	// CA is the certificate of the cluster's authority in PEM. When the cluster changes it, the
	// client follows by itself, see Context.
	CA PEM `json:"ca"`
	// Certificate and Key are the caller's identity in PEM.
	Certificate PEM `json:"certificate,omitempty"`
	Key         PEM `json:"key,omitempty"`
	// Enrollment is the ID of the token that Enroll obtained the certificate with. A client renews
	// such a certificate and saves it to Context.
	Enrollment string `json:"enrollment,omitempty"`
	// OnRenewal, if set, is called after each renewal with the new expiration time, and after each
	// failed attempt with its error. Without it, failures go to the default slog logger.
	OnRenewal func(expires time.Time, err error) `json:"-"`
	// OnFallback, if set, is called the first time that a learned node serves a request in place of
	// Addresses.
	OnFallback func(address string) `json:"-"`
	// Token is the caller's identity if it has no certificate.
	Token string `json:"token,omitempty"`
	// Login is set if Token is from a person's login.
	Login *SavedLogin `json:"login,omitempty"`
	// TokenSource is asked for the token at each call, for one that another program renews and
	// replaces. See TokenFile. Token, and the token of a Login, go before it.
	TokenSource func() (string, error) `json:"-"`
	// Method is the path of an auth method, such as "auth/jwt", that judges every call by itself,
	// so that there is no login and no token. Role says as what; empty leaves it to the method. A
	// certificate of another authority than the cluster's needs neither, if "auth/cert" takes it.
	Method string `json:"method,omitempty"`
	Role   string `json:"role,omitempty"`
	// Proof is asked at each call for what the method wants to see, unless that is the certificate:
	// the newest token of an identity provider. See ProofFile.
	Proof func() (string, error) `json:"-"`
	// Identity, if set, is asked for certificate and key at each new connection, so that renewed
	// ones are taken up.
	Identity func() (certificate, key []byte, err error) `json:"-"`
	// Context is the name of the context that the config was read from. If the cluster proves that
	// it has another authority, the client keeps that there.
	Context string `json:"-"`
	// Dial, if set, opens the TCP connections to nodes, such as through a tunnel or from another
	// network namespace. TLS runs on top of them as always.
	Dial func(ctx context.Context, address string) (net.Conn, error) `json:"-"`
	// Timeout bounds the repetitions of calls whose context has no deadline; 0 means a minute.
	Timeout time.Duration `json:"-"`
	// RequestTimeout bounds each request with all its attempts, including the one in progress, as a
	// deadline of its context would. It does not apply to streams, such as watches and snapshot
	// transfers. 0 means no bound.
	RequestTimeout time.Duration `json:"-"`
	// Expired accepts nodes whose certificates have expired or are not valid yet, because a sealed
	// node cannot renew its certificate. Anyone with the disk of a former node could then respond.
	Expired bool `json:"-"`
	// FailFast returns as soon as all nodes are sealed or cannot be reached. Otherwise calls wait
	// for them to come back.
	FailFast bool `json:"-"`

	// Service is set if the config comes from CONCLAVE_SERVICE.
	Service *Service `json:"-"`

	saved *savedContext
	// previous are the earlier certificates of an enrollment, each with its key, newest first.
	previous []PEM
	// onRejection can give Identity another certificate after a node has rejected one.
	onRejection func(context.Context)
}

// PEM is text in PEM.
type PEM []byte

// MarshalText keeps PEM readable in files.
func (p PEM) MarshalText() ([]byte, error) { return p, nil }

// UnmarshalText is the inverse of MarshalText.
func (p *PEM) UnmarshalText(text []byte) error {
	*p = append(PEM(nil), text...)
	return nil
}

// FromEnvironment reads the config of the process: the context named by CONCLAVE_CONTEXT (or
// "default"; see Contexts) and on top of it
//
//	CONCLAVE_ADDR         nodes as host:port, or names of SRV records, separated by commas
//	CONCLAVE_CACERT       file with the cluster's CA
//	CONCLAVE_CLIENT_CERT  file with the caller's certificate
//	CONCLAVE_CLIENT_KEY   file with its key
//	CONCLAVE_TOKEN        a token instead of a certificate
//	CONCLAVE_TOKEN_FILE   file with such a token, read again at each call
//	CONCLAVE_AUTH         an auth method that judges each call instead, such as auth/jwt
//	CONCLAVE_ROLE         its role
//	CONCLAVE_JWT_FILE     file with the token that it wants to see, read again and again
//	CONCLAVE_NAMESPACE    the tenant
//
// With CONCLAVE_CACERT the context is left out, and an identity in the environment replaces the
// context's as a whole: what belongs to one cluster is never shown to another.
//
// CONCLAVE_SERVICE replaces all of that with one string from "conclave env token create" or
// "conclave app show". Only CONCLAVE_ADDR, and CONCLAVE_JWT or CONCLAVE_JWT_FILE, can accompany it.
// Such a config honors HTTPS_PROXY and NO_PROXY.
func FromEnvironment() (Config, error) {
	if os.Getenv("CONCLAVE_SERVICE") != "" {
		return fromService(os.Getenv)
	}
	var config Config
	name := os.Getenv("CONCLAVE_CONTEXT")
	if os.Getenv("CONCLAVE_CACERT") == "" {
		var err error
		config, err = ReadContext(name)
		switch {
		case errors.Is(err, ErrNotFound) && name != "":
			return Config{}, &Error{Reason: ErrNotFound, Message: "CONCLAVE_CONTEXT names the context " + name + ", which does not exist: unset it, or run `conclave login`"}
		case err != nil && !errors.Is(err, ErrNotFound):
			return Config{}, err
		}
	}
	if err := config.overlay(os.Getenv); err != nil {
		return Config{}, err
	}
	if len(config.Addresses) == 0 || len(config.CA) == 0 {
		return Config{}, invalid("no cluster is configured: run `conclave login`, or set CONCLAVE_ADDR and CONCLAVE_CACERT, or CONCLAVE_SERVICE")
	}
	return config, nil
}

func (c *Config) overlay(env func(string) string) error {
	if list := env("CONCLAVE_ADDR"); list != "" {
		c.Addresses = splitList(list)
	}
	if namespace := env("CONCLAVE_NAMESPACE"); namespace != "" {
		c.Namespace = namespace
	}
	if file := env("CONCLAVE_CACERT"); file != "" {
		ca, err := textfile.Read(file)
		if err != nil {
			return invalid("CONCLAVE_CACERT: %v", err)
		}
		c.CA = ca
	}
	certificate, key, token := env("CONCLAVE_CLIENT_CERT"), env("CONCLAVE_CLIENT_KEY"), env("CONCLAVE_TOKEN")
	method, proof := env("CONCLAVE_AUTH"), env("CONCLAVE_JWT_FILE")
	if proof != "" && method == "" { // to go on as the context's identity would surprise
		return invalid("CONCLAVE_JWT_FILE requires an auth method: set CONCLAVE_AUTH, for example to auth/jwt")
	}
	tokenFile := env("CONCLAVE_TOKEN_FILE")
	if certificate == "" && key == "" && token == "" && tokenFile == "" && method == "" {
		return nil
	}
	c.Certificate, c.Key, c.Token, c.Method, c.Role, c.Proof = nil, nil, token, method, env("CONCLAVE_ROLE"), nil
	c.Enrollment, c.Login = "", nil
	if tokenFile != "" {
		c.TokenSource = TokenFile(tokenFile)
	}
	if proof != "" {
		c.Proof = ProofFile(proof)
	}
	if certificate == "" && key == "" {
		return nil
	}
	if certificate == "" || key == "" {
		return invalid("CONCLAVE_CLIENT_CERT and CONCLAVE_CLIENT_KEY must be set together")
	}
	c.Identity = identityFiles(certificate, key)
	_, _, err := c.Identity()
	return err
}

func identityFiles(certificate, key string) func() ([]byte, []byte, error) {
	return func() ([]byte, []byte, error) {
		c, err := textfile.Read(certificate)
		if err != nil {
			return nil, nil, invalid("failed to read the client certificate: %v", err)
		}
		k, err := textfile.Read(key)
		if err != nil {
			return nil, nil, invalid("failed to read the client key: %v", err)
		}
		return c, k, nil
	}
}

func splitList(list string) []string {
	var parts []string
	for part := range strings.SplitSeq(list, ",") {
		if part = strings.TrimSpace(part); part != "" {
			parts = append(parts, part)
		}
	}
	return parts
}

// String tells what is no secret.
func (c Config) String() string {
	return fmt.Sprintf("cluster %s at %s", c.Cluster, strings.Join(c.Addresses, ","))
}

// Format keeps key and token out of every format.
func (c Config) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }
