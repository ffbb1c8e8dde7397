package core

import (
	"crypto/x509"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Request is a call as an edge received it: one operation, or several on one state. Writes of one
// request take effect together or not at all.
type Request struct {
	// ID is unique and ties the audit records of a call together.
	ID string
	// Edge is the protocol that the call came by, and Remote the address of its client.
	Edge, Remote string
	// Certificate is what the client proved by TLS to have the key of, nil without one.
	Certificate *x509.Certificate
	// Chain are the certificates that it sent besides. They prove nothing by themselves.
	Chain []*x509.Certificate
	Token string
	// Method is the path of an auth method, such as "auth/jwt", that is to judge the call itself:
	// by Token, which is then the method's kind of proof, or by Certificate. Role says as what;
	// empty leaves it to the method.
	Method, Role string
	Namespace    string
	Ops          []Op
	// MFA are the passcodes of a login, each as METHOD:PASSCODE.
	MFA []string
	// WrapTTL asks for a wrapped answer, see wrapping.go.
	WrapTTL time.Duration
	// Approval says what happens if the request needs approval.
	Approval approval.Options
	held     held
	// Instance is the ID of the running program that sent the request, or empty.
	Instance string
	// IdempotencyKey makes a repeated write answer what the first one did.
	IdempotencyKey string
	// Overtakes says that an earlier attempt with this key may still be under way.
	Overtakes bool
	// LocalKey says that the edge has made IdempotencyKey, so only this node can repeat the
	// request. Most such writes need no record of their own for the answer: see once.go.
	LocalKey bool
	// slot is where the leader stores the answer of a forwarded write with a local key.
	slot string
	// responseInMemory is set if the write may have been committed without a stored response.
	responseInMemory bool
	// MaxStale is the greatest age that the caller of a read accepts. Do sets Age if the answer is
	// stale; it is 0 for a linearizable one.
	MaxStale, Age time.Duration
	// forwarded says that a member passed the call on to us as the leader, and register that only
	// its caller is to be made known.
	forwarded, register bool
	// authenticated says that this node has accepted the caller's credentials.
	authenticated bool
	// queued says that a confirmation has had its wait, so that a retry does not wait again.
	queued bool
	// charged says that a member has charged the quotas for the call.
	charged bool
	// readOnly says that the request is a write that is served like a read.
	readOnly bool
	// standing says that the request belongs to a watch or restore, which was charged for already.
	standing bool
	// subscribed limits the request to the routes that a subscription may run.
	subscribed bool
	// as is the caller of a read that the node itself sends, see readAs.
	as *access.Caller
	// instead runs in place of the route, for the restore of a single secret.
	instead func(*state.Tx) error
}

// Op is one operation of a request.
type Op struct {
	Verb engine.Verb
	// Path is the whole path that policies speak of, such as "secret/data/app/db".
	Path string
	// Alias is what the client requested, if Route has replaced that. Policies apply to both.
	Alias *mount.Alias
	// Input is what the route takes, or a CallRequest or LoginRequest with its JSON.
	Input    proto.Message
	decoded  proto.Message
	warnings []string
	facts    []engine.Fact
	uses     []engine.Use
	answers  engine.Answers
	target   mount.Target
	// controls are the control groups that apply to the question controlled.
	controls   []*policy.Factor
	controlled *policy.Question
	// access is the effect on access, and implied are the requests that the route carries out.
	access  impact.Access
	implied []implied
	// ofTarget marks the read of a reference's target, which no approval covers.
	ofTarget bool
	// about is what audit records say of the operation, also if it is denied.
	about trail.Operation
	// Mount is set by Do: the type of the mount that has taken the call, "" if none has.
	Mount string
}

// lacksCredentials reports whether the request has nothing that could identify a caller.
func (r *Request) lacksCredentials() bool {
	return r.Token == "" && r.Certificate == nil && r.Method == "" && r.as == nil
}

func (r *Request) writes() bool {
	if r.WrapTTL > 0 || r.held.id != "" {
		return true
	}
	for i := range r.Ops {
		if r.Ops[i].Verb.Changes() && !r.readOnly {
			return true
		}
	}
	return false
}

// MaxOps is the number of operations that a batch can have.
const MaxOps = 256

func (r *Request) check() error {
	switch {
	case len(r.Ops) == 0:
		return fault.New(fault.Invalid, "the batch is empty")
	case len(r.Ops) > MaxOps:
		r.Ops = r.Ops[:1] // on record, or a small request would make a long record
		return fault.New(fault.Invalid, "a batch can have at most %d operations", MaxOps)
	case r.Namespace != "" && engine.CheckPlainPath(r.Namespace) != nil:
		return fault.New(fault.Invalid, "a namespace must be a path like team/api, without a leading or trailing slash")
	case r.Method != "" && engine.CheckPlainPath(r.Method) != nil, len(r.Role) > 128:
		return fault.New(fault.Invalid, "the auth method must be a path such as auth/jwt, and the role must have at most 128 characters")
	case r.Role != "" && !r.isInline():
		return fault.New(fault.Invalid, "a role applies only to inline authentication; also specify the auth method")
	case len(r.IdempotencyKey) > 64:
		return fault.New(fault.Invalid, "an idempotency key must have at most 64 characters")
	case r.Instance != "":
		if err := readers.CheckInstance(r.Instance); err != nil {
			return err
		}
	}
	for i := range r.Ops {
		if err := engine.CheckPath(r.Ops[i].Path); err != nil {
			return err
		}
		if r.Ops[i].Verb.Changes() != r.Ops[0].Verb.Changes() {
			return fault.New(fault.Invalid, "a batch cannot mix reads and writes")
		}
	}
	return nil
}

// asJSON reports whether the input of an operation is still JSON, and whether only a login route
// may take it. Such an input names no type, so it goes to the route of its verb and path, and is
// decoded as late as possible: nothing of a stranger's is parsed.
func (op *Op) asJSON() (text []byte, login, ok bool) {
	switch in := op.Input.(type) {
	case *conclavev1.CallRequest:
		return in.Input, false, true
	case *conclavev1.LoginRequest:
		return in.Input, true, true
	}
	return nil, false, false
}

// overVaultAPI reports whether the request came over Vault's HTTP API.
func (r *Request) overVaultAPI() bool { return strings.HasPrefix(r.Edge, "http") }

// fits reports whether a route takes the input of an operation.
func (op *Op) fits(r *engine.Route) bool {
	if _, login, ok := op.asJSON(); ok {
		return !login || r.Anonymous
	}
	return r.Takes(op.Input)
}

// decode returns the input as the route takes it. It is kept, so that what was authorised is what
// is used, and for the audit records, which are the same by every edge.
func (op *Op) decode(r *engine.Route) (proto.Message, error) {
	text, _, ok := op.asJSON()
	if !ok || op.decoded != nil {
		return op.message(), nil
	}
	if err := r.CheckLimits(text); err != nil {
		return nil, err
	}
	in, ignored, err := op.decodeKnown(r, text)
	if err != nil && r.TakesReport() {
		in, ignored, err = r.DecodeReport(text)
	}
	if err != nil {
		return nil, err
	}
	if len(ignored) > 0 {
		op.warnings = append(op.warnings, "ignored unknown fields: "+strings.Join(ignored, ", "))
	}
	op.decoded = in
	return in, nil
}

// decodeKnown also returns the unknown fields that it has ignored.
func (op *Op) decodeKnown(r *engine.Route, text []byte) (in proto.Message, ignored []string, err error) {
	if call, ok := op.Input.(*conclavev1.CallRequest); ok && call.IgnoreUnknown {
		if text, ignored, err = r.KnownAt(op.Path, text); err != nil {
			return nil, nil, err
		}
	}
	in, err = r.Decode(text)
	return in, ignored, err
}

// message is the best that is known of the input.
func (op *Op) message() proto.Message {
	if op.decoded != nil {
		return op.decoded
	}
	return op.Input
}

// names is access.LimitPage for the input of a list.
func (op *Op) names(r *engine.Route, most int) int {
	in, err := op.decode(r)
	if err != nil {
		return 0
	}
	return access.LimitPage(in, most)
}

// parameters are the fields of an input that rules may limit. An input that does not decode has
// none: its call fails even if it is allowed.
func (op *Op) parameters(r *engine.Route) []engine.Parameter {
	if r == nil {
		return nil
	}
	in, err := op.decode(r)
	if err != nil {
		return nil
	}
	return r.Parameters(in)
}

// isInline reports whether a request brings the proof of an auth method. A certificate that claims
// to be of a cluster is none.
func (r *Request) isInline() bool {
	return r.Method != "" || r.Token == "" && r.Certificate != nil && !ca.Claims(r.Certificate)
}

// certificates are what the client has shown, its own first.
func (r *Request) certificates() []*x509.Certificate {
	if r.Certificate == nil {
		return nil
	}
	return append([]*x509.Certificate{r.Certificate}, r.Chain...)
}
