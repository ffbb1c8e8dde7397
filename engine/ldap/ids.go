package ldap

import (
	"encoding/json"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
)

// An entry keeps its ID when it is renamed or moved. The directory chooses the ID after the lease
// is written, so the ID has a record of its own.

// idFilter returns the filter for the ID of an entry, or "" if binddn cannot read an ID at the DN.
func (e *editor) idFilter(dn string) (string, error) {
	attributes := []string{"objectGUID", "entryUUID"}
	entry, err := e.conn.Read(dn, attributes...)
	if entry == nil {
		return "", err
	}
	for _, attribute := range attributes {
		if id := entry.GetEqualFoldAttributeValue(attribute); id != "" {
			return directory.Equals(attribute, id), nil
		}
	}
	return "", nil
}

// readIDs makes the IDs of the added entries the result of a creation.
func (e *editor) readIDs(records []record) (err error) {
	ids := map[string]string{}
	for _, r := range records {
		dn := directory.Fold(r.dn)
		if r.kind != "add" || e.ids[dn] != "" { // a repeated creation must not lose a renamed entry
			continue
		}
		switch filter, err := e.idFilter(r.dn); {
		case err != nil && !directory.Declined(err):
			return err
		case filter == "":
			e.call.Warn("%s cannot be revoked if it is renamed; allow binddn to read entryUUID or objectGUID", r.dn)
		default:
			ids[dn] = filter
		}
	}
	e.call.Result, err = json.Marshal(ids)
	return err
}

func storeIDs(call *engine.Call) error {
	if call.Result == nil {
		return nil
	}
	var ids map[string]string
	err := json.Unmarshal(call.Result, &ids)
	for dn, filter := range ids {
		call.Tx.Put(entryPrefix+dn, &engine.Record{Value: []byte(filter)})
	}
	return err
}

func loadIDs(tx engine.Tx, dns []string) (map[string]string, error) {
	ids := map[string]string{}
	for _, dn := range dns {
		if stored, ok, err := tx.Get(entryPrefix + dn); err != nil {
			return nil, err
		} else if ok {
			ids[dn] = string(stored.Value)
		}
	}
	return ids, nil
}

func deleteIDs(call *engine.Call, in *engine.Intent) error {
	change, records, err := decodeChange(in.Data)
	if err != nil {
		return err
	}
	for _, dn := range foldedDNs(change.Logins, records) {
		call.Tx.Delete(entryPrefix + dn)
	}
	return nil
}

func foldedDNs(logins []string, records []record) (dns []string) {
	for _, dn := range logins {
		dns = append(dns, directory.Fold(dn))
	}
	for _, r := range records {
		dns = append(dns, directory.Fold(r.dn))
	}
	return dns
}
