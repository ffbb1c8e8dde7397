// Package phrase recognizes the errors and alarms of released servers by their text. Errors have
// codes since 0.4.0, and alarms have IDs since 0.3.0.
//
// Released clients look for the same words, so servers must keep sending them.
package phrase

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	// LabelsMissing precedes the names of the required labels, which end the error.
	LabelsMissing = "requires metadata that is missing: "
	// PairedFollower is in the alarm that reports a recent pairing.
	PairedFollower = " was paired as a follower "
	// LeasesEnding follows the number that starts the error of an unfinished bulk revocation.
	LeasesEnding = " leases are still ending"
	// UnconfirmedShares is in the alarm of a rekey whose new shares are not verified.
	UnconfirmedShares = "the key shares of generation "
	// NothingToCancel is the warning for canceling a ceremony that is not in progress.
	NothingToCancel = "there was nothing to cancel"
)

// fallback is the message that stands for a code. Its named groups are the details.
type fallback struct {
	kind    fault.Kind
	code    fault.Code
	message lazyregexp.Regexp
}

// starts returns a pattern that matches only at the start, so that a path or name in another error
// cannot imitate it.
func starts(pattern string) lazyregexp.Regexp {
	return lazyregexp.New(`^(?:permission denied: )?` + pattern)
}

var fallbacks = []fallback{
	{fault.Denied, fault.ApprovalPending, starts(`the request (?P<request_id>[\w.-]+) is waiting for approval`)},
	{fault.Denied, fault.ApprovalRequired, starts(`(?P<verb>read|write|patch|delete|list|scan) (?P<path>.+) requires approval by (?P<approvers>.+); send it as a single request`)},
	{fault.Denied, fault.BreakGlassOrder, starts(`permission denied by the break-glass order (?P<order>[^ ;]+);`)},
	{fault.Unauthenticated, fault.BreakGlassOrder, starts(`the token (?:is|was) revoked by the break-glass order (?P<order>[^ ;]+);`)},
	{fault.NotFound, fault.KeyNotFound, starts(`encryption key not found`)},
	{fault.Invalid, fault.LabelsMissing, starts(`this mount ` + LabelsMissing + `(?P<labels>[a-z, ]+)$`)},
	{fault.Invalid, fault.LabelsMissing, starts(`secrets of this mount must have metadata that is missing here: (?P<labels>[a-z, ]+)$`)},
	{fault.Precondition, fault.LeasesEnding, starts(`(?P<remaining>\d+)` + LeasesEnding)},
	{fault.NotFound, fault.NoRoute, starts(`no mount takes \w+ at (?P<path>.+?)[:;] `)},
	{fault.NotFound, fault.NoRoute, starts(`unsupported path (?P<path>.+?): `)},
	{fault.NotFound, fault.NoRoute, starts(`no (?:auth method is enabled|secrets engine is mounted) at ".*" \(\w+ (?P<path>.+)\); `)},
	{fault.Invalid, fault.PolicyInvalid, starts(`policy "[^"]*", line (?P<line>\d+):`)},
	{fault.Invalid, fault.PrehashedUnsupported, starts(`keys of the type \S+ sign the whole message`)},
}

// CodeOf returns the code and details that a current server would send with an error. The code is
// empty if there is none.
func CodeOf(kind fault.Kind, message string) (fault.Code, map[string]string) {
	for _, f := range fallbacks {
		if f.kind != kind {
			continue
		}
		match := f.message.FindStringSubmatch(message)
		if match == nil {
			continue
		}
		details := map[string]string{}
		for i, name := range f.message.SubexpNames()[1:] {
			details[name] = match[i+1]
		}
		if f.code == fault.LabelsMissing {
			details["labels"] = strings.ReplaceAll(details["labels"], " ", "")
		}
		return f.code, details
	}
	return "", nil
}

// NeedsApproval reports whether a denial in a permission check of 0.3.0 only asks for an approval.
func NeedsApproval(denial string) bool { return strings.Contains(denial, "only after approval") }

// The following errors need no code, because only older servers make a client act on them.

// LacksClass reports whether an error lists the server's classes, and the given one is not among
// them.
func LacksClass(message, class string) bool {
	_, valid, found := strings.Cut(message, "unknown class; valid classes: ")
	return found && !strings.Contains(valid, class)
}

// MayBeUnversionedMount reports whether a not_found error may come from a KV version 1 mount. Since
// 0.3.0, such a mount responds with unimplemented.
func MayBeUnversionedMount(message string) bool { return strings.HasPrefix(message, "no mount takes") }

// NoLeaderWithoutAdvice reports whether an unavailable error is that of a server before 0.3.0
// without a leader, which does not name the next step.
func NoLeaderWithoutAdvice(message string) bool {
	return strings.Contains(message, "leader") && !strings.Contains(message, "operator recover")
}

// SealedNamespace reports whether a sealed error is about a namespace instead of a node.
func SealedNamespace(message string) bool { return strings.Contains(message, "namespace") }

// UnknownField reports whether an invalid error can mean that the server lacks a field. For a field
// of a list's item, the server names only the list.
func UnknownField(message string) bool {
	return strings.Contains(message, "unknown field") || strings.Contains(message, "must be a list, each item a JSON object")
}
