package breakglass

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/object"
)

// A KV secret is replaced as soon as one field changes, so reports name the secrets that have more.
// They do not name the fields, because reading field names requires a permission on the secret.

const otherFields = "; not covered: other fields of the secret may have kept their values"

// publicFields accompany a credential, and grant no access.
var publicFields = []string{"user", "username", "host", "port", "database", "dbname", "client_id", "public_key", "certificate", "chain"}

// hasOtherFields reports whether more than one field of a KV secret could be a credential.
func hasOtherFields(v *state.View, now time.Time, item *inventory.Item) bool {
	if item == nil || item.Kind != engine.KindSecret || item.Deleted {
		return false
	}
	m := item.Mount
	value, err := inventory.ValueOf(m, &engine.Call{Path: item.Name, Now: now, Options: m.Options, Tx: v.Begin(false).Below(m.Prefix)})
	if err != nil || object.Check(value.GetObject()) != nil {
		return false
	}
	count := 0
	for name := range object.Contents(value.GetObject()) {
		if !slices.Contains(publicFields, strings.ToLower(string(name))) {
			count++
		}
	}
	return count > 1
}

// fieldsCaveat ends the detail of a replaced secret or copy. It is empty if nothing is left out.
func fieldsCaveat(v *state.View, now time.Time, item *inventory.Item) string {
	if !hasOtherFields(v, now, item) {
		return ""
	}
	return otherFields
}

func fieldsWarning(paths []string) string {
	return fmt.Sprintf("Secrets with other fields that the order does not cover: %d (%s). Each is done when one field is replaced. "+
		"Replace any other credentials in them manually, or they stay exposed, also in copies.", len(paths), shortList(paths))
}
