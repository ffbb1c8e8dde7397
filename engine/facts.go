package engine

import "strings"

// Fact is a field that a route adds to the audit record of its response.
type Fact struct{ Name, Value string }

// The limits keep one request from filling the audit log.
const (
	maxFacts    = 32
	maxFactSize = 256
)

// Audit adds a field in cleartext to the audit record of the response, even if the request fails: a
// serial number, a key version, the size of a batch. The value must not be secret. A name can
// repeat. Long values are truncated, and the fact "truncated" replaces those beyond the limit.
func (c *Call) Audit(name, value string) {
	if len(value) > maxFactSize {
		value = strings.ToValidUTF8(value[:maxFactSize], "") + "..."
	}
	switch {
	case len(c.Facts) < maxFacts:
		c.Facts = append(c.Facts, Fact{name, value})
	case len(c.Facts) == maxFacts:
		c.Facts = append(c.Facts, Fact{"truncated", "true"})
	}
}
