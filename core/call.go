package core

import (
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/stale"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// call is the state of one run of Do. A retry, by the client or after a change of the leader, is a
// new call.
type call struct {
	core    *Core
	keys    *unseal.Keys
	request *Request
	began   time.Time
	// identity is nil until the caller is authenticated, and on anonymous routes.
	identity *access.Caller
	// boundCertificate is the record of the certificate that the caller's token is bound to.
	boundCertificate string
	// namespaceErr is set if the request's namespace is closed to the caller.
	namespaceErr error
	recorded     recorded // the audit records
	stale        stale.Attempt
	// answers are the results from external systems that authentication needed. Those for routes
	// are in Op.answers.
	answers engine.Answers
	// pending is the prerequisite that the last attempt lacked, and waited counts such attempts.
	pending error
	waited  int
	// registered is set once another node, as the leader, has made the caller known. A leader of
	// 0.7.0 does that without Login.Record.
	registered bool
	// charged is set once quotas were charged, and quotaErr if one was exceeded.
	charged  bool
	quotaErr error
	// results, leader and err are what Do returns.
	results []Result
	leader  string
	err     error

	// turn is set while this call is the one on this node that may finish the stored response.
	turn *turn
	// reservation is what the request stores before a change by engine.Once.
	reservation *reservation

	committed *committed // set with outcomeHasEffects
	undecided *undecided // set with outcomeUndecided
	held      *Request   // set with outcomeRunHeld
}

// attempt is one computation of a request on one state. The reads of a batch fail separately, and
// its writes fail together.
type attempt struct {
	call  *call
	index uint64 // the Raft index of the state
	tx    *state.Tx
	// from is the path from the caller's namespace to the request's namespace.
	from string
	// path is that of the current operation.
	path string
	// depth is the number of levels between the root namespace and the request's namespace.
	depth   int
	now     time.Time
	results []Result
	err     error
	// canCommit is set on the leader's write path. Without it, an attempt that would change
	// something stops with outcomeNeedsLeader.
	canCommit bool
	outcome   outcome
	// replayed is set if the response is the stored one of an earlier request.
	replayed bool
	// subjects is room for those of the current operation.
	subjects [1]mount.Subject
	// holder keeps the result of responseOwner for a certificate.
	holder string
	// keyTaken is set if a caller with another proof has used the idempotency key first.
	keyTaken bool
	// networks are the CIDR restrictions that a login has passed, as in AnswerRecord.
	networks []string
	// spent is the stored response if the request has used up its token. The attempt can only
	// replay it.
	spent *peerv1.AnswerRecord
	// awaitsApproval is set if the operation was stored instead of run.
	awaitsApproval bool
	// hasEffects is set if the request has a lease or an approval, or changes an external system.
	hasEffects bool
	// finish is set if the route completes the response after its effect.
	finish *finish
	// unfinished is the record of the stored response, if its result is not known yet.
	unfinished state.Key
	// commitOnError is set if the transaction must be committed although the request fails: it
	// counts a login or a token use, or stores the response.
	commitOnError bool
	// errIsFinal is set if a retried write can be rejected although its first send may still be
	// under way; see writeError. That is so if the rejection is stored, if the idempotency key
	// belongs to another request, or if the route is anonymous.
	errIsFinal bool
	// responseInMemory is set if the transaction does not store the response for retries.
	responseInMemory bool
}

// outcome says what must happen after call.run.
type outcome int

const (
	// outcomeDone means that the request has its results or its error.
	outcomeDone outcome = iota
	// outcomePending means that the request lacks a prerequisite, and runs again once it has it.
	// See pending.go.
	outcomePending
	// outcomeNeedsLeader means that a read turned out to change something, or to need what only the
	// leader knows.
	outcomeNeedsLeader
	// outcomeBecameLeader means that this node became the leader while it tried to forward the
	// request.
	outcomeBecameLeader
	// outcomeHasEffects means that the changes are committed, and external changes must be applied
	// before the response.
	outcomeHasEffects
	// outcomeUndecided means that this node lost its leadership during the commit, and must wait
	// for its log to show the result.
	outcomeUndecided
	// outcomeRunHeld means that the request refers to one that was held for approval, which runs
	// instead.
	outcomeRunHeld
)
