package directory

import (
	"slices"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/loopback"
)

// A configuration stores only url and starttls, so it means the same to every release. The field
// allow_insecure is derived from them for a read, and is the caller's consent in a write.

// InsecureDetail describes insecure settings in the checklist.
const InsecureDetail = "sends passwords without TLS; use ldaps:// or set starttls=true"

// Insecure reports whether a password can go to another machine without TLS.
func Insecure(s Settings) bool {
	all, _ := serversOf(s) // Check reports the error
	return !s.GetStarttls() && slices.ContainsFunc(all, func(one server) bool { return !one.ldaps && !loopback.Is(one.host) })
}

// AllowInsecure returns the value of allow_insecure that a read shows.
func AllowInsecure(s Settings) *bool {
	if !Insecure(s) {
		return nil
	}
	return new(true)
}

// StartTLS returns the value of starttls that a write stores. The write has the given fields.
// starttls=false alone is no consent, because Terraform sends it for an omitted attribute.
func StartTLS(before, after Settings, allowInsecure *bool, given []string) (bool, error) {
	isAllowed := Insecure(before)
	if allowInsecure != nil {
		isAllowed = *allowInsecure
	}
	switch {
	case isAllowed || !Insecure(after):
		return after.GetStarttls(), nil
	case slices.Contains(given, "starttls"):
		return false, fault.New(fault.Invalid, "passwords would be sent to the directory without TLS; "+
			"use ldaps:// or set starttls=true, or add allow_insecure=true if the network is trusted")
	}
	return true, nil
}
