package ldap

import (
	"cmp"
	"slices"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// moves maps the folded original DNs of entries to their present DNs.
type moves map[string]string

// findMoved searches for the entries whose IDs are no longer at their original DNs. An entry that
// is gone keeps its known DN, because another entry may have taken the original one.
func (e *editor) findMoved(known moves) (moves, error) {
	moved := moves{}
	for dn, filter := range e.ids {
		if present, _ := e.idFilter(dn); present == filter {
			continue
		}
		if known[dn] != "" {
			moved[dn] = known[dn]
		}
		switch found, err := e.searchAround(dn, filter); {
		case directory.Declined(err):
			e.call.Warn("Conclave cannot check whether %s was renamed or moved: %s", dn, fault.From(err).Msg)
		case err != nil:
			return moved, err
		case len(found) == 1:
			moved[dn] = found[0].DN
			e.call.Warn("The revocation applies to %s, which was created as %s", found[0].DN, dn)
		}
	}
	return moved, nil
}

// redirect returns the records for the present DNs. A reference, such as a group member, is deleted
// with both DNs, because only some servers update references.
func (m moves) redirect(records []record) []record {
	records = slices.Clone(records)
	for i, r := range records {
		records[i].dn, records[i].changes = cmp.Or(m[directory.Fold(r.dn)], r.dn), slices.Clone(r.changes)
		for _, c := range r.changes {
			for _, value := range c.Modification.Vals {
				if dn := m[directory.Fold(value)]; dn != "" && c.Operation == goldap.DeleteAttribute {
					c.Modification.Vals = []string{dn}
					records[i].changes = append(records[i].changes, c)
				}
			}
		}
	}
	return records
}

// presentLogins returns the DNs at which the account may bind now. An entry that its ID does not
// find, such as a copy, can still be found by its name.
func (e *editor) presentLogins(moved moves) []string {
	all := slices.Clone(e.change.Logins)
	for _, dn := range e.change.Logins {
		if present, ok := moved[directory.Fold(dn)]; ok {
			all = append(all, present)
			continue
		}
		namesakes, err := e.namesakesOfMissing(dn)
		if err != nil {
			e.call.Warn("Conclave cannot check whether the account was moved: %s", fault.From(err).Msg)
		}
		for _, entry := range namesakes {
			all = append(all, entry.DN)
		}
	}
	return all
}

func (e *editor) namesakesOfMissing(dn string) ([]*goldap.Entry, error) {
	if entry, err := e.conn.Read(dn); entry != nil || err != nil {
		return nil, err
	}
	parsed, err := goldap.ParseDN(dn)
	if err != nil {
		return nil, err
	}
	name := parsed.RDNs[0].Attributes[0]
	return e.searchAround(dn, directory.Equals(name.Type, name.Value))
}

// searchAround searches below the parent of a DN, which may be all that binddn can see, and then in
// its naming context.
func (e *editor) searchAround(dn, filter string) ([]*goldap.Entry, error) {
	const attribute = "namingContexts"
	parsed, err := goldap.ParseDN(dn)
	if err != nil {
		return nil, err
	}
	parent := &goldap.DN{RDNs: parsed.RDNs[1:]}
	if found, err := e.conn.FindTwo(parent.String(), filter); len(found) > 0 || err != nil && !directory.Declined(err) {
		return found, err
	}
	root, err := e.conn.Read("", attribute)
	if root == nil {
		return nil, err
	}
	for _, base := range root.GetEqualFoldAttributeValues(attribute) {
		if suffix, err := goldap.ParseDN(base); err == nil && suffix.AncestorOfFold(parsed) {
			return e.conn.FindTwo(base, filter)
		}
	}
	return nil, nil
}
