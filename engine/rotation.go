package engine

import (
	"context"
	"crypto/x509"
	"errors"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Steps are an engine's own rotator. Core keeps the state machine and runs the steps in this order,
// for the credential that Call.Path names. Each step may be nil.
//
// A step reads and buffers changes as a route does, and may set Call.Intent. The next step then
// runs after External.Settled has recorded the result of the effect.
type Steps struct {
	// Create makes the new value, Set gives it to the target, Test verifies that the target accepts
	// it, and Promote makes it the current value. If one of them is rejected, Undo follows and the
	// rotation fails. After any other error the step is retried.
	Create, Set, Test, Promote Step
	// Retire revokes the former value. It is retried until it succeeds or an operator cancels it.
	Retire Step
	// Undo removes what the earlier steps have left.
	Undo Step
}

// Step is one of Steps. Errors of the kinds Precondition, Invalid and NotFound reject the step, as
// does an effect that uses Reject.
type Step func(ctx context.Context, call *Call, r Rotation) error

// Rotation is what a step knows of the rotation that it belongs to.
type Rotation struct {
	// Compromised says that the former value has leaked.
	Compromised bool
	// Requested says that a caller has asked for the rotation, and not a policy.
	Requested bool
	// OneField says that a schedule changes one credential, which can be in a set of variables.
	OneField bool
	// Restores says that the value is that of an earlier version, because the rotation is canceled.
	Restores bool
	// Unfit reports whether a place in an adopted file cannot hold a value. It is nil if the files
	// are not checked. The engine does not import the codec, whose parsers the SDK would then link.
	Unfit func(quoting, value string) bool
}

// ErrNotYet is returned by a step that waits for something and has changed nothing. The step runs
// again shortly, and the rotation does not count as failing.
var ErrNotYet = errors.New("the rotation step is waiting")

// Values replace the value of the secret that Call.Path names. Its readers find the new value as
// the pending one until it is promoted, and the one before as the previous one.
type Values struct {
	// OpenValue returns the value of a version, the current one for 0.
	OpenValue func(call *Call, version uint32) (*conclavev1.Value, error)
	// OpenHidden is OpenValue for a version that End has hidden.
	OpenHidden func(call *Call, version uint32) (*conclavev1.Value, error)
	// OpenPending returns the pending value, nil when there is none.
	OpenPending func(call *Call) (*conclavev1.Value, error)
	// Generate returns a new random value in the form of the current one.
	Generate func(call *Call, password func() (string, error)) (*conclavev1.Value, error)
	// Certificate returns the leaf certificate of a version, the current one for 0. It rejects a
	// value without the certificate's private key.
	Certificate func(call *Call, version uint32) (*x509.Certificate, error)
	// WithKeyPair returns the current value with another certificate and key.
	WithKeyPair func(call *Call, pair *KeyPair) (*conclavev1.Value, error)
	// Propose makes a value the pending one, and rejects a value that is not new. Nil removes the
	// pending value.
	Propose func(call *Call, value *conclavev1.Value, r Rotation) error
	// Promote makes the pending value a new version, the current one. Expires is its expiry in Unix
	// seconds, unless values of the secret state their own; 0 leaves the expiry as it is. Generated
	// says that no other system knows the value.
	Promote func(call *Call, expires int64, generated bool) (version uint32, err error)
	// CopyAges gives the versions of a copy the ages of their originals, so that a move does not
	// look like a rotation. Numbers are the copied versions of the source, in order. It returns how
	// many of them the copy keeps.
	CopyAges func(from, to *Call, numbers []uint32) (kept int, err error)
	// Backdate gives the newest version the age that its value had elsewhere.
	Backdate func(call *Call, made time.Time) error
	// Variables describes the fields and references of the newest version.
	Variables func(call *Call) ([]*conclavev1.VariableInfo, error)
	// VariableOrigins returns the origin of each variable of the newest version, by name.
	VariableOrigins func(call *Call) (map[string]VariableOrigin, error)
	// VariableSpans returns the known values of all fields, without their bytes.
	VariableSpans func(call *Call) ([]VariableSpan, error)
	// Writes returns who wrote the retained versions and the spans, at a fraction of their cost.
	Writes func(call *Call) (Writes, error)
	// Declarations returns the declared kinds by name, also those of removed variables.
	Declarations func(*Call) (map[string]string, error)
	// VariableHistory returns the changes of one variable, or of all for "".
	VariableHistory func(call *Call, name string) (*conclavev1.VariableHistory, error)
	// Annotate stores the note and the declared kind of variables.
	Annotate func(call *Call, all ...*conclavev1.AnnotateVariableRequest) error
	// SetCustom changes some keys of the custom metadata. An empty value removes its key.
	SetCustom func(call *Call, fields map[string]string) error
	// PutReferences writes a version with these references. Other writes keep the present ones.
	PutReferences func(call *Call, in *conclavev1.PutRequest, references []*conclavev1.Reference) (*conclavev1.PutResponse, error)
	// PutPreview replaces or creates a preview. The mount can shorten its life.
	// time.
	PutPreview func(call *Call, in *conclavev1.PutRequest, expires time.Time) error
	// End hides a version that was replaced, and the older versions with the same secret material.
	End func(call *Call, version uint32) error
	// Quotings returns those of the adopted files that contain a secret, with "" for a server that
	// has recorded none. It is optional.
	Quotings func(*Call) ([]string, error)
}
