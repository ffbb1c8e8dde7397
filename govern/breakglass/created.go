package breakglass

import (
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
)

// findCreated lists the credentials that selected callers have created for others. They are no
// targets, because services can depend on them. findRest lists the certificates.
func (f *search) findCreated(in *space) error {
	if len(f.creators) == 0 {
		return nil
	}
	reached := reach.Of(in.View, f.now, f.Tokens, reach.Subject{Is: func(name string) bool { return f.creators[name] }})
	f.reaches[in] = reached
	for _, c := range reached.Damaged {
		if c.Kind != reach.Certificate {
			f.omit(whyUnreadable, in, string(c.Kind), c.ID, "")
		}
	}
	for _, c := range reached.Credentials {
		switch key := in.Key(c.Record); {
		case f.selected[key]:
		case c.Kind == reach.Certificate:
			f.created[key] = true
		default:
			f.omit(whyCreated, in, string(c.Kind), c.ID, c.Name)
		}
	}
	return nil
}

// noteCreator takes a selected caller, by its name in a lineage.
func (f *search) noteCreator(name string) {
	if f.scope.NamesCallers() && f.has(order.Revoke, order.Disable, order.Quarantine) {
		f.creators[name] = true
	}
}
