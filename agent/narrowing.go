package agent

import (
	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/internal/codec"
)

// execute runs the template. The first values of an adopted file narrow its quotings, which
// ChangeRecord then keeps. See docs/internals/design/adoption.md#unknown-readers.
func (o *output) execute(source render.Source) ([]byte, error) {
	if o.ChangeRecipient == "" { // "conclave adopt" did not write the template
		return o.template.Execute(source)
	}
	known := o.local.Quotings.For(o.Template.Text)
	var reader codec.Reader
	if known == nil {
		whole, _ := o.template.Execute(source) // an error recurs below
		reader = codec.ReaderOf(whole)
	}
	var used []string
	complete, generated := true, false
	text, err := o.template.ExecuteQuoting(func(q render.Query) *render.Response {
		r := source(q)
		complete, generated = complete && r != nil, q.Reread != ""
		return r
	}, func(quoting string, before []byte, value string) string {
		if known == nil {
			quoting = reader.Narrow(quoting, before, value, generated)
		} else if place := len(used); place < len(known) && codec.IsNarrower(known[place], quoting) {
			quoting = known[place]
		}
		used = append(used, quoting)
		return quoting
	})
	if known == nil && complete && err == nil {
		o.local.Quotings = codec.NewNarrowing(o.Template.Text, used)
	}
	return text, err
}
