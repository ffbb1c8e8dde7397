package breakglass

import (
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
)

// An order rotates a KV secret once, which may leave other leaked fields. Reports do not name the
// fields, because reading field names requires a permission on the secret.

const otherFields = "; not covered: other fields of the secret may have kept their values"

// hasOtherFields reports whether a KV secret could have more than one credential.
func hasOtherFields(v *state.View, now time.Time, item *inventory.Item) bool {
	n, err := item.CountSecrets(v.Begin(false), now)
	return !item.Deleted && (n > 1 || err != nil)
}

// fieldsCaveat ends the detail of a replaced secret or copy whose mark has no digests.
func fieldsCaveat(v *state.View, now time.Time, item *inventory.Item) string {
	if item == nil || !hasOtherFields(v, now, item) {
		return ""
	}
	if mark, err := inventory.MarkedValuesOf(v.Begin(false), item.Key); err == nil && mark.TracksFields() {
		return ""
	}
	return otherFields
}

// remainingFields is the detail of a secret that is partly replaced.
func remainingFields(item *inventory.Item) string {
	if len(item.Leaked) == 0 {
		return "it has too many values to track: replace all credentials, and run 'conclave inventory dismiss'"
	}
	return fmt.Sprintf("fields that still have a leaked value: %d; replace them, or run 'conclave inventory dismiss --field' for those that are not credentials", len(item.Leaked))
}

func fieldsWarning(paths []string) string {
	return fmt.Sprintf("Secrets with other fields that a rotation does not cover: %d (%s). "+
		"Replace every credential in them, or it stays exposed, also in copies.", len(paths), shortList(paths))
}
