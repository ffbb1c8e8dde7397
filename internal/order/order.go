// Package order is what the cluster and its clients have to agree on about break-glass orders: the
// words, and the bytes that are signed.
package order

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/span"
)

// The actions on what a selector matches.
const (
	Revoke     = "revoke"
	Disable    = "disable"
	Rotate     = "rotate"
	Quarantine = "quarantine"
	Lock       = "lock"
	ReadOnly   = "read-only"
	Seal       = "seal"
)

// Actions lists those above.
var Actions = []string{Revoke, Disable, Rotate, Quarantine, Lock, ReadOnly, Seal}

// The actions that stand alone, without a selector.
const (
	Access    = "access"
	Undo      = "undo"
	Configure = "configure"
)

// The states of an order.
const (
	Pending   = "pending"
	Running   = "running"
	Residual  = "residual"
	Done      = "done"
	Expired   = "expired"
	Withdrawn = "withdrawn"
)

// The status of a target, besides Done and Residual.
const (
	Planned  = "planned"
	Waiting  = "waiting"
	Manual   = "manual"
	Failed   = "failed"
	Skipped  = "skipped"
	Accepted = "accepted"
)

// The reasons for an exclusion that follow from the selector and the actions.
const (
	NoAction    = "no-action"
	NoAccess    = "no-access"
	NotSelected = "not-selected"
)

// IsExpected reports whether an exclusion is what the operator asked for. The others are warnings.
func IsExpected(reason string) bool {
	return reason == NoAction || reason == NoAccess || reason == NotSelected
}

// DrillPrefix begins the names of the namespaces of drills.
const DrillPrefix = "drill-"

// Count adds up the targets that have one of the statuses, or all without any.
func Count(counts []*conclavev1.OrderCount, statuses ...string) (n int) {
	for _, c := range counts {
		if len(statuses) == 0 || slices.Contains(statuses, c.Status) {
			n += int(c.Count)
		}
	}
	return n
}

// Incomplete is the DisplayState of an order that has left targets to people.
const Incomplete = "incomplete"

// Blocked is the condition of access that the policies give, and an order denies.
const Blocked = "blocked by a break-glass order"

// DisplayState is the state that people read. The API's Done only means that the cluster has no
// work left.
func DisplayState(o *conclavev1.Order) string {
	if o.State == Done && !o.Statement.GetDrill() && Count(o.Counts, Failed, Manual) > 0 {
		return Incomplete
	}
	return o.State
}

// NeedsConfirmation reports whether a node that lacks an order could serve what the order forbids.
func NeedsConfirmation(o *conclavev1.Order) bool {
	actions := o.Statement.GetActions()
	if slices.Contains(actions, Undo) || slices.Contains(actions, Configure) {
		return false
	}
	return slices.Contains([]string{Running, Residual, Done}, o.State)
}

// Summary says in a line what an order does.
func Summary(s *conclavev1.OrderStatement) string {
	parts := append([]string{strings.Join(s.Actions, ",")}, s.Selector...)
	if s.Undoes != "" {
		parts = append(parts, s.Undoes)
	}
	if s.Role != "" {
		parts = append(parts, "as", s.Role, "for", span.String(time.Duration(s.TtlSeconds)*time.Second))
	}
	if s.Settings != nil {
		parts = append(parts, fmt.Sprint(s.Settings.Threshold), "of")
		for _, a := range s.Settings.Approvers {
			parts = append(parts, a.Name)
		}
	}
	return strings.Join(parts, " ")
}

// Text is what an approver signs: a heading and the statement, with its fields in the order of
// their numbers. The heading keeps the signature from counting for anything else.
func Text(s *conclavev1.OrderStatement) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte("conclave break-glass order\n"), s)
}

// Sign approves a statement.
func Sign(s *conclavev1.OrderStatement, key crypto.Signer) ([]byte, error) {
	text, err := Text(s)
	if err != nil {
		return nil, err
	}
	hash := crypto.SHA256
	if _, whole := key.Public().(ed25519.PublicKey); whole {
		hash = 0
	}
	return crypto.SignMessage(key, rand.Reader, text, hash)
}

var algorithms = map[x509.PublicKeyAlgorithm]x509.SignatureAlgorithm{
	x509.ECDSA: x509.ECDSAWithSHA256, x509.RSA: x509.SHA256WithRSA, x509.Ed25519: x509.PureEd25519,
}

// Signed reports whether the holder of a certificate has approved a statement.
func Signed(s *conclavev1.OrderStatement, by *x509.Certificate, signature []byte) bool {
	text, err := Text(s)
	return err == nil && by.CheckSignature(algorithms[by.PublicKeyAlgorithm], text, signature) == nil
}

// ReportText is what the cluster's authority signs of a drill.
func ReportText(r *conclavev1.DrillReport) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte("conclave drill report\n"), r)
}

// AwaitsApproval reports whether an order is pending, or took effect in an emergency and still
// lacks signatures.
func AwaitsApproval(o *conclavev1.Order) bool {
	return o.State == Pending || o.Statement.Emergency && len(o.Approvals) > 0 && len(o.Approvals) < int(o.Required)
}
