package cleanup

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
)

// idLength is that of state.NewID.
const idLength = 24

// keepMentioned drops the entities whose ID or alias ID appears in another record. It searches all
// paths and indexes, and the values of core's records. It opens no secret of a mount.
func keepMentioned(root *state.View, found map[string]unused) error {
	entityOf := map[string]string{}
	for id, e := range found {
		entityOf[id], entityOf[e.Aliases[0].Id] = id, id
	}
	search := func(text []byte) {
		digits := 0
		for i, b := range text {
			if digits++; (b < '0' || b > '9') && (b < 'a' || b > 'f') {
				digits = 0
			} else if digits >= idLength { // the bytes of an encoding can look like digits
				delete(found, entityOf[string(text[i+1-idLength:i+1])])
			}
		}
	}
	for in := range root.Namespaces() {
		for path, x := range in.Scan("", "") {
			if len(found) == 0 {
				return nil
			}
			if identity.IsPartOfEntity(path) {
				continue
			}
			search([]byte(path + " " + x.Owner + " " + x.Description))
			if strings.HasPrefix(path, "core/") {
				r, _, err := in.Begin(false).Get(path)
				if err != nil {
					return err
				}
				search(r.Value)
			}
		}
	}
	return nil
}
