package engine

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/internal/redact"
)

// Fact is a field that a route adds to the audit record of its response.
type Fact struct{ Name, Value string }

// The limits keep one request from filling the audit log.
const (
	maxFacts    = 32
	maxFactSize = 256
	maxLongFact = 8 << 10
)

// Audit adds a field in cleartext to the audit record of the response, even if the request fails: a
// serial number, a key version, the size of a batch. The value must not be secret. A name can
// repeat. Long values are truncated, and the facts beyond the limit are only counted.
func (c *Call) Audit(name, value string) {
	value, _ = redact.Truncate(value, maxFactSize)
	c.addFact(name, value)
}

// AuditText is Audit with a higher limit, for a document such as a policy.
func (c *Call) AuditText(name, text string) {
	text, _ = redact.Truncate(text, maxLongFact)
	c.addFact(name, text)
}

// AuditList is Audit for a list, unless it is empty. If the list is truncated, NAME_count has the
// number of its items.
func (c *Call) AuditList(name string, items []string) {
	list, truncated := redact.Join(items, maxLongFact)
	if len(items) > 0 {
		c.addFact(name, list)
	}
	if truncated {
		c.addFact(name+"_count", strconv.Itoa(len(items)))
	}
}

// AuditChange records how a set has changed, as NAME_added and NAME_removed.
func (c *Call) AuditChange(name string, before, after []string) {
	c.AuditList(name+"_added", sortedDifference(after, before))
	c.AuditList(name+"_removed", sortedDifference(before, after))
}

func sortedDifference(all, except []string) []string {
	except = slices.Sorted(slices.Values(except))
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(all))), func(item string) bool {
		_, found := slices.BinarySearch(except, item)
		return found
	})
}

func (c *Call) addFact(name, value string) {
	const omitted = "omitted_details"
	if len(c.Facts) < maxFacts {
		c.Facts = append(c.Facts, Fact{name, value})
	} else if i := slices.IndexFunc(c.Facts, func(f Fact) bool { return f.Name == omitted }); i >= 0 {
		n, _ := strconv.Atoi(c.Facts[i].Value) // only this function writes it
		c.Facts[i].Value = strconv.Itoa(n + 1)
	} else {
		c.Facts = append(c.Facts, Fact{"truncated", "true"}, Fact{omitted, "1"})
	}
}

// FactChange says how a request has changed access or a control.
const FactChange = "change"

// DescribeChange replaces the route's summary in the journal and the audit record. The text must
// have no secret.
func (c *Call) DescribeChange(format string, args ...any) {
	c.Audit(FactChange, fmt.Sprintf(format, args...))
}

// Narrate says what a journaled request has done, for a team's activity. The sentence follows the
// caller's name, and has no secret, path or ID.
func (c *Call) Narrate(format string, args ...any) { c.Sentence = fmt.Sprintf(format, args...) }

// SaysWhatChanged selects the facts that say what was granted to whom, or destroyed.
func SaysWhatChanged(name string) bool {
	return strings.HasSuffix(name, "_added") || strings.HasSuffix(name, "_removed") ||
		slices.Contains([]string{FactChange, "target_entity_name", "group_name", "member_name", "destroyed_versions"}, name)
}
