package awssession

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// Edge begins the protocol name of the API's requests.
	Edge = "aws"
	// TTL is the lifetime of a session. boto3 refreshes one that has less than 15 minutes left.
	TTL = time.Hour
	// A session token is the parent token and the signing key, encrypted by the namespace. Clients
	// send it in every request, possibly to AWS too, but never send the key.
	prefix = "cva_"
)

var (
	// ErrExpired tells a client to get new credentials.
	ErrExpired = fault.New(fault.Unauthenticated, "the session token has expired; get new credentials")
	// ErrForeign rejects the credentials of AWS itself, and those of another namespace or cluster.
	ErrForeign = fault.New(fault.Unauthenticated,
		"the credentials were not issued for this endpoint; use a web identity token or 'conclave aws-api credentials', not the keys of an AWS account")

	errNoMount = fault.New(fault.Precondition,
		"the KV mount of the AWS Secrets Manager API was moved or disabled; an operator can run 'conclave aws-api enable MOUNT'")
)

// callerOf returns the caller of an open route. No policy has to allow such a route, but one can
// deny it.
func callerOf(ctx context.Context, call *engine.Call) (*access.Caller, error) {
	caller, called := access.CallerOf(ctx), access.CalledBy(ctx)
	if caller == nil {
		return nil, access.ErrAnonymous
	}
	q := policy.Question{Path: called.From + called.Path, Capability: access.CapabilityOf(call.Route.Verb), Now: call.Now}
	if caller.ACL.Decide(&q).Reason == policy.Denied || called.From != "" && !caller.ACL.Reaches(strings.TrimSuffix(called.From, "/"), call.Now) {
		return nil, fault.New(fault.Denied, "the caller's policies deny %s", q.Path)
	}
	_, err := configOf(state.Whole(call.Tx))
	return caller, err
}

func describeCaller(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AwsApiCaller, error) {
	caller, err := callerOf(ctx, call)
	if err != nil {
		return nil, err
	}
	return &conclavev1.AwsApiCaller{Name: caller.Name, Id: caller.ID}, nil
}

func issue(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AwsApiCredentials, error) {
	caller, err := callerOf(ctx, call)
	switch {
	case err != nil:
		return nil, err
	case caller.Token == nil:
		return nil, fault.New(fault.Precondition, "AWS-style credentials require a token; run 'conclave login', or set CONCLAVE_TOKEN")
	case len(caller.Certificate) > 0:
		return nil, fault.New(fault.Denied, "the token is bound to a client certificate, which AWS clients cannot present; use another auth method")
	}
	tx := state.Whole(call.Tx)
	session := &peerv1.AwsApiSession{
		Parent: access.CalledBy(ctx).Token, Expires: call.Now.Add(TTL).Unix(),
		AccessKeyId: "CVAK" + rand.Text()[:16], SecretAccessKey: (rand.Text() + rand.Text())[:40],
	}
	parentExpires := caller.Token.Expires
	if x := caller.Home(tx).View.Index(caller.Record); x != nil {
		parentExpires = x.Expires
	}
	if parentExpires != 0 { // so that clients refresh in time
		session.Expires = min(session.Expires, parentExpires)
	}
	plain, err := proto.Marshal(session)
	if err != nil {
		return nil, err
	}
	defer clear(plain)
	call.Audit("access_key_id", session.AccessKeyId)
	return &conclavev1.AwsApiCredentials{
		AccessKeyId: session.AccessKeyId, SecretAccessKey: session.SecretAccessKey, Expires: timestamppb.New(time.Unix(session.Expires, 0)),
		SessionToken: prefix + base64.RawURLEncoding.EncodeToString(tx.View.Seal(keyring.AWSSessions, plain)),
	}, nil
}

// ConfineLogin makes the token of a web identity login expire with its session. Some SDKs log in
// before every request, so the token is a batch token unless its uses must be counted.
func ConfineLogin(edge string, l *engine.Login) {
	if l != nil && strings.HasPrefix(edge, Edge) {
		l.TTL, l.Period = cmp.Or(l.Period, l.TTL), 0
		l.Batch, l.ExplicitMaxTTL = l.Uses == 0, min(cmp.Or(l.ExplicitMaxTTL, TTL), TTL)
	}
}

// Endpoint is the API of one namespace at the time of a request.
type Endpoint struct {
	Config *conclavev1.AwsApiConfig
	// Session is nil without a session token. The caller must verify the signature, and core
	// verifies the parent.
	Session *peerv1.AwsApiSession
}

// Open reads the current settings of a namespace, and decrypts a session token if there is one.
func (s *Store) Open(ctx context.Context, namespace, token string) (*Endpoint, error) {
	done, err := s.host.Use()
	if err != nil {
		return nil, err
	}
	defer done()
	current, now, err := s.host.Node().View(ctx)
	if err != nil {
		return nil, err
	}
	root, err := state.Unsealed(current)
	if err != nil {
		return nil, err
	}
	at, err := state.Within(root, namespace)
	switch {
	case err != nil:
		return nil, err
	case fault.Is(at.Closed, fault.NotFound): // anonymous callers do not learn which namespaces exist
		return nil, errDisabled
	case at.Closed != nil:
		return nil, at.Closed
	}
	e := new(Endpoint)
	if e.Config, err = configOf(at.View().Begin(false)); err == nil && token != "" {
		e.Session, err = decrypt(at.View(), token, now)
	}
	if e.Session != nil && !s.isMounted(at.View(), e.Config.KvMount, "kv") { // clients would take NotFound for a missing secret
		return nil, errNoMount
	}
	return e, err
}

func decrypt(v *state.View, token string, now time.Time) (*peerv1.AwsApiSession, error) {
	encoded, ok := strings.CutPrefix(token, prefix)
	encrypted, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	if !ok || err != nil {
		return nil, ErrForeign
	}
	plain, ok := v.Unseal(keyring.AWSSessions, encrypted)
	defer clear(plain)
	session := new(peerv1.AwsApiSession)
	if !ok || proto.Unmarshal(plain, session) != nil {
		return nil, ErrForeign
	}
	// More than the TTL remains only if the cluster's clock was set back.
	if left := time.Unix(session.Expires, 0).Sub(now); left <= 0 || left > 2*TTL {
		return nil, ErrExpired
	}
	return session, nil
}
