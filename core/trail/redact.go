package trail

import (
	"slices"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// Redact removes the credentials that a caller has put where none belongs, and returns the record.
// Input is left out, because it repeats fields that Fields has already redacted.
func Redact(r *audit.Record) *audit.Record {
	for _, text := range [...]*string{&r.Verb, &r.Path, &r.Requested, &r.Namespace, &r.CallerNamespace, &r.Mount, &r.Identity.Name} {
		if *text != "" {
			*text = redact.Text(*text)
		}
	}
	for i := range r.Fields {
		if f := &r.Fields[i]; hasCredential(f.Value) {
			f.Value = redact.Text(f.Value)
		}
	}
	r.Policies, r.IdentityPolicies = redactList(r.Policies), redactList(r.IdentityPolicies)
	if len(r.Metadata) > 0 {
		r.Metadata = redactMap(r.Metadata)
	}
	return r
}

func hasCredential(text string) bool { return redact.Text(text) != text }

// redactList and redactMap copy what they change, because it belongs to the caller's token.
func redactList(list []string) []string {
	if !slices.ContainsFunc(list, hasCredential) {
		return list
	}
	clean := make([]string, len(list))
	for i, item := range list {
		clean[i] = redact.Text(item)
	}
	return clean
}

func redactMap(m map[string]string) map[string]string {
	found := false
	for key, value := range m {
		found = found || hasCredential(key) || hasCredential(value)
	}
	if !found {
		return m
	}
	clean := make(map[string]string, len(m))
	for key, value := range m {
		clean[redact.Text(key)] = redact.Text(value)
	}
	return clean
}

// BoundedPath shortens the path of a request that is rejected for its length.
func BoundedPath(path string) string {
	if len(path) > engine.MaxPath {
		path, _ = redact.Truncate(path, engine.MaxPath)
	}
	return path[:min(len(path), engine.MaxPath)]
}
