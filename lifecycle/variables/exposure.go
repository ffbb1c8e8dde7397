package variables

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// exposure collects the users and readers of fields, for "env inspect" and "env leaked".
type exposure struct {
	*conclavev1.VariableDetails
	q *variables.Query
}

func (x exposure) omit(texts ...string) { x.Omitted = access.Sorted(append(x.Omitted, texts...)) }

func (x exposure) addUsers(p reference.Place, field string) error {
	users, hidden, err := x.q.Dependents(p, field)
	x.HiddenUsers = max(x.HiddenUsers, uint32(hidden))
	for _, u := range users {
		if u.Field = ""; !slices.ContainsFunc(x.Users, func(known *conclavev1.Dependent) bool { return proto.Equal(known, u) }) {
			x.Users = append(x.Users, u)
		}
	}
	return err
}

// openForReaders returns nil, and notes that, if the caller cannot list the readers of a secret.
func (x exposure) openForReaders(p reference.Place) *variables.Secret {
	s, err := x.q.Open(p, 0)
	if err != nil || !x.q.MaySeeReaders(s) {
		x.omit("The readers of " + p.String() + " are not listed, because you cannot read its value or its metadata.")
		return nil
	}
	return s
}

// addHolders adds who has had the values of some fields.
func (x exposure) addHolders(ctx context.Context, sources []reference.Source) error {
	sources = slices.DeleteFunc(slices.Clone(sources), func(s reference.Source) bool { return x.openForReaders(s.Place) == nil && len(s.Credentials) == 0 })
	if len(sources) == 0 {
		return nil
	}
	a, err := x.q.WhoHad(ctx, variables.Wanted{Sources: sources})
	x.Readers = x.rowsOf(a.Holders)
	x.omit(a.Gaps...)
	return err
}

// rowsOf merges the holders that would look the same, and lists writers last.
func (x exposure) rowsOf(holders []readers.Holder) []*conclavev1.VariableReader {
	var reads, writes []*conclavev1.VariableReader
	for _, h := range holders {
		row := &conclavev1.VariableReader{
			Name: cmp.Or(h.Name, h.ID), Person: x.q.Readers.PersonOf(x.q.Tx.View, h.Reader), State: stateOf(h.Reader),
			Last: inventory.Stamp(h.Last), Host: h.Host, Uncertain: h.Certainty != readers.Certain,
		}
		if h.Kind == readers.Writer {
			writes = append(writes, row)
		} else {
			reads = append(reads, row)
		}
	}
	return merged(append(reads, writes...))
}

// stateOf returns the State of a VariableReader.
func stateOf(r readers.Reader) string {
	isProgram := r.Instance != "" && r.Instance != readers.WorkerInstance
	switch {
	case r.Kind == readers.Writer:
		return "wrote"
	case r.State == readers.Running:
		return "running"
	case isProgram && (r.State == readers.Stopped || r.State == readers.Restarting):
		return "stopped"
	}
	return "read"
}

func merged(rows []*conclavev1.VariableReader) (all []*conclavev1.VariableReader) {
	byLook := map[[4]string]*conclavev1.VariableReader{}
	for _, r := range rows {
		look := [4]string{r.Name, r.GetPerson(), r.State, r.Host}
		known := byLook[look]
		if known == nil {
			byLook[look], all = r, append(all, r)
		} else if known.Uncertain = known.Uncertain && r.Uncertain; r.Last.GetSeconds() > known.Last.GetSeconds() {
			known.Last = r.Last
		}
	}
	return all
}
