package ldap

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
)

// An entry keeps its ID when it is renamed or moved. The directory chooses the ID after the lease
// is written, so the ID has a record of its own.

// origin is where and when an account was created. It is empty for an account of release 0.3.0, and
// after a failed creation.
type origin struct {
	Server  string    `json:"server"`
	Created time.Time `json:"created"`
}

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

// readIDs makes the IDs and the origin of the account's entries the result of a creation, by the
// paths of their records.
func (e *editor) readIDs(records []record) error {
	here, err := json.Marshal(origin{e.conn.Server, e.call.Now})
	if err != nil {
		return err
	}
	ids := map[string]string{}
	for _, r := range records {
		dn := directory.Fold(r.dn)
		if r.kind != "add" && !slices.Contains(e.change.Logins, r.dn) || e.ids[dn] != "" { // a repeated creation must not lose a renamed entry
			continue
		}
		ids[originPrefix+dn] = string(here)
		switch filter, err := e.idFilter(r.dn); {
		case err != nil && !directory.Declined(err):
			return err
		case filter == "":
			e.call.Warn("%s cannot be revoked if it is renamed; allow binddn to read entryUUID or objectGUID", r.dn)
		default:
			ids[entryPrefix+dn] = filter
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
	for path, value := range ids {
		call.Tx.Put(path, &engine.Record{Value: []byte(value)})
	}
	return err
}

func loadIDs(tx engine.Tx, dns []string) (ids map[string]string, from origin, err error) {
	ids = map[string]string{}
	for _, dn := range dns {
		if stored, ok, err := tx.Get(entryPrefix + dn); err != nil {
			return nil, from, err
		} else if ok {
			ids[dn] = string(stored.Value)
		}
		stored, ok, err := tx.Get(originPrefix + dn)
		if ok && from.Server == "" {
			err = json.Unmarshal(stored.Value, &from)
		}
		if err != nil {
			return nil, from, err
		}
	}
	return ids, from, nil
}

func deleteIDs(call *engine.Call, in *engine.Intent) error {
	change, records, err := decodeChange(in.Data)
	if err != nil {
		return err
	}
	for _, dn := range foldedDNs(change.Logins, records) {
		call.Tx.Delete(entryPrefix + dn)
		call.Tx.Delete(originPrefix + dn)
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
