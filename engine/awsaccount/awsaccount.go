// Package awsaccount connects the AWS secrets engine and the AWS auth method to IAM and STS. It
// uses only what a mount's settings name, and never the identity of the node.
package awsaccount

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// Settings are the fields that the engine's and the method's configuration share.
type Settings interface {
	GetAccessKey() string
	GetSecretKey() string
	GetRoleArn() string
	GetIdentityTokenAudience() string
	GetIamEndpoint() string
	GetStsEndpoint() string
	GetStsRegion() string
	GetAllowLoopback() bool
}

// Network sends the requests of a mount. Tests replace Internet.
type Network func(allowLoopback bool) http.RoundTripper

// Internet applies the rules of package outbound to each request.
func Internet(allowLoopback bool) http.RoundTripper { return outbound.Terms{Loopback: allowLoopback} }

// Check validates settings without contacting AWS.
func Check(call *engine.Call, s Settings) error {
	switch {
	case (s.GetAccessKey() == "") != (s.GetSecretKey() == ""):
		return fault.New(fault.Invalid, "specify access_key and secret_key together")
	case strings.ContainsFunc(s.GetAccessKey()+s.GetSecretKey(), func(r rune) bool { return r <= ' ' || r > '~' }):
		return fault.New(fault.Invalid, "access_key and secret_key cannot contain spaces, line breaks or characters outside of ASCII")
	case s.GetRoleArn() != "" && s.GetAccessKey() != "":
		return fault.New(fault.Invalid, `specify either an access key or role_arn; set the other to "" to remove it`)
	case s.GetRoleArn()+s.GetIdentityTokenAudience() != "" && !aws.IsARN(s.GetRoleArn(), "role"):
		return fault.New(fault.Invalid, "role_arn must have the form arn:aws:iam::ACCOUNT:role/NAME")
	case s.GetStsRegion() != "" && !aws.IsRegion(s.GetStsRegion()):
		return fault.New(fault.Invalid, "sts_region must be a region such as eu-west-1")
	}
	_, _, err := Federated(call, s)
	return cmp.Or(engine.CheckLoopback(call, s.GetAllowLoopback()),
		checkEndpoint("iam_endpoint", s.GetIamEndpoint(), s), checkEndpoint("sts_endpoint", s.GetStsEndpoint(), s), err)
}

// CheckKeptKey rejects an update that would use the stored secret with another key ID or endpoint.
func CheckKeptKey(before, after, input Settings) error {
	changed := before.GetAccessKey() != after.GetAccessKey() || before.GetIamEndpoint() != after.GetIamEndpoint() ||
		before.GetStsEndpoint() != after.GetStsEndpoint()
	if changed && after.GetSecretKey() != "" && input.GetSecretKey() == "" {
		return fault.New(fault.Invalid, "to change access_key, iam_endpoint or sts_endpoint, supply secret_key again in the same request")
	}
	return nil
}

// WithoutSecret is the JSON form of settings. An empty secret that is written back would erase the
// stored one.
var WithoutSecret = engine.Changed(func(fields map[string]any) { delete(fields, "secret_key") }, schema.Unchanged)

func checkEndpoint(field, address string, s Settings) error {
	if address == "" {
		return nil
	}
	if err := cloud.CheckURL(address); err != nil {
		return fault.New(fault.Invalid, "%s %v", field, err)
	}
	return outbound.Terms{Loopback: s.GetAllowLoopback()}.Check(address)
}

// Federated returns what the trust policy of role_arn must name, or nothing without such a role.
func Federated(call *engine.Call, s Settings) (issuer, subject string, err error) {
	if s.GetRoleArn() == "" || call.Options.Tokens == nil {
		return "", "", nil
	}
	return call.Options.Tokens.Federated(call, qualifier(s))
}

// qualifier ties identity tokens to a custom STS endpoint. A caller who points the endpoint at
// their own server thus receives a token that the IAM role does not trust.
func qualifier(s Settings) string {
	_, address, _ := strings.Cut(s.GetStsEndpoint(), "://")
	return strings.TrimSuffix(address, "/")
}

// Clients act with one set of credentials.
type Clients struct {
	IAM *aws.IAM
	STS *aws.STS

	sessions *sessions
}

// sessions has a cache for each role that one configuration assumes.
type sessions struct{ caches sync.Map }

func (s *sessions) of(role string, issuer aws.Issuer) aws.Source {
	cache, _ := s.caches.LoadOrStore(role, new(cloud.Cache[aws.Credentials]))
	return &aws.Session{Issuer: issuer, Cache: cache.(*cloud.Cache[aws.Credentials])}
}

// HasCredentials reports whether the settings name an access key or a role.
func HasCredentials(s Settings) bool { return s.GetAccessKey() != "" || s.GetRoleArn() != "" }

// Connect returns clients for one request or effect, whose settings must have credentials. It does
// not use the network. The node keeps their sessions until the record at path, which has the
// settings, changes.
func (n Network) Connect(call *engine.Call, path string, s Settings, region string) (*Clients, error) {
	kept, err := engine.Derived(call, path, func() (*sessions, error) { return new(sessions), nil })
	if err != nil {
		return nil, err
	}
	transport, region := n(s.GetAllowLoopback()), cmp.Or(s.GetStsRegion(), region)
	c := &Clients{aws.NewIAM(transport, nil, s.GetIamEndpoint(), region), aws.NewSTS(transport, nil, s.GetStsEndpoint(), region), kept}
	if s.GetRoleArn() == "" {
		return c.As(aws.Credentials{AccessKeyID: s.GetAccessKey(), SecretAccessKey: s.GetSecretKey()}), nil
	}
	if call.Options.Tokens == nil {
		return nil, fault.New(fault.Precondition, "role_arn requires a cluster that issues identity tokens")
	}
	token, err := call.Options.Tokens.Sign(call, qualifier(s), cmp.Or(s.GetIdentityTokenAudience(), "sts.amazonaws.com"))
	identity := func(context.Context) (string, error) { return token, nil }
	return c.with(kept.of("", aws.Federated(transport, c.STS.Endpoint, s.GetRoleArn(), identity))), err
}

// As returns clients of the same endpoints with other credentials.
func (c *Clients) As(keys aws.Credentials) *Clients { return c.with(aws.Static(keys)) }

// Assuming returns clients that act as an IAM role.
func (c *Clients) Assuming(role, externalID string) *Clients {
	return c.with(c.sessions.of(role+" "+externalID, func(ctx context.Context) (aws.Expiring, error) {
		session, err := c.STS.AssumeRole(ctx, aws.Parameters("RoleArn", role, "RoleSessionName", "conclave", "DurationSeconds", "900", "ExternalId", externalID))
		return session.Keys, err
	}))
}

func (c *Clients) with(keys aws.Source) *Clients {
	iam, sts := *c.IAM, *c.STS
	iam.Credentials, sts.Credentials = keys, keys
	return &Clients{&iam, &sts, c.sessions}
}

// Ask is engine.Ask with a deadline. What AWS denies is a fault of the mount's setup, and must not
// look like a missing permission of the caller.
func Ask[T any](ctx context.Context, call *engine.Call, question string, find func(context.Context) (T, error)) (T, error) {
	return engine.Ask(ctx, call, question, func(ctx context.Context) (T, error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		found, err := find(ctx)
		if fault.Is(err, fault.Denied) {
			err = fault.Wrap(err, fault.Precondition, "%s", fault.From(err).Msg)
		}
		return found, err
	})
}
