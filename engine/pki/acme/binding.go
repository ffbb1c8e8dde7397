package acme

import (
	"context"
	"iter"
	"net/http"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// bindingMark starts every EAB key, so that a key is recognizable and never starts with a hyphen,
// which a command line would take for a flag. It is valid base64url and part of the key.
const bindingMark = "conclave-eab"

func bindingRoutes() []engine.Route {
	routes := []engine.Route{
		engine.Handle(engine.List, "eab", "list the unused ACME EAB keys", listBindings),
		engine.Handle(engine.Delete, "eab/{key_id}", "delete an unused ACME EAB key", deleteBinding),
	}
	for _, prefix := range prefixes {
		routes = append(routes, engine.Handle(engine.Write, prefix+"new-eab", "create an EAB key that registers one ACME account", newBinding).Issuing().
			Affecting(impact.Use, roleIn(prefix)...).
			Disclosing("Returns an ACME EAB key that the same request generates."))
	}
	return routes
}

func newBinding(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ACMEBindingKey, error) {
	// Terraform and scripts create keys before they enable ACME, so that is only a warning.
	switch _, err := openDirectory(call); p := err.(type) {
	case nil:
	case *problem:
		call.Warn("the key cannot be used yet: %s", p.Detail)
	default:
		return nil, err
	}
	base, err := baseURL(call.Tx)
	if err != nil {
		return nil, err
	}
	key, _ := b64.DecodeString(bindingMark)
	record := &conclavev1.ACMEBindingRecord{
		Key:       append(key, call.RandomBytes(57)...), // HS512 needs 64 bytes, and 66 have no base64 padding
		Directory: prefixOf(call), Created: call.Now.Unix(), Creator: call.Holder().Encode(),
	}
	out := &conclavev1.ACMEBindingKey{
		Id: newID(call), KeyType: "hs", Key: b64.EncodeToString(record.Key), AcmeDirectory: record.Directory + "directory", CreatedOn: timestamp(record.Created),
	}
	if base != "" {
		out.DirectoryUrl = base + "/" + out.AcmeDirectory
	}
	call.Audit("eab_id", out.Id)
	return out, engine.Store(call.Tx, bindingsPrefix+out.Id, record)
}

// idsBelow yields the rest of the paths with a prefix, beginning after an ID.
func idsBelow(tx engine.Tx, prefix, after string) iter.Seq2[string, *engine.Index] {
	return func(yield func(string, *engine.Index) bool) {
		for path, index := range tx.Scan(prefix, prefix+after) {
			if !yield(strings.TrimPrefix(path, prefix), index) {
				return
			}
		}
	}
}

func listBindings(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.ACMEBindingList, error) {
	page := engine.ListNames(in, idsBelow(call.Tx, bindingsPrefix, in.After))
	out := &conclavev1.ACMEBindingList{Keys: page.Keys, NextAfter: page.NextAfter, KeyInfo: map[string]*conclavev1.ACMEBinding{}}
	for _, id := range page.Keys {
		b, _, err := engine.Load(call.Tx, bindingsPrefix+id, new(conclavev1.ACMEBindingRecord))
		if err != nil {
			return nil, err
		}
		out.KeyInfo[id] = &conclavev1.ACMEBinding{
			KeyType: "hs", AcmeDirectory: b.Directory + "directory", CreatedOn: timestamp(b.Created), CreatedBy: engine.DecodeHolder(b.Creator).Name,
		}
	}
	return out, nil
}

func deleteBinding(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	_, found, err := call.Tx.Get(bindingsPrefix + call.Path)
	if err != nil {
		return nil, err
	}
	if found {
		call.Tx.Delete(bindingsPrefix + call.Path)
	} else {
		call.Warn("there is no unused EAB key with this ID; if the key has registered an account, revoke the account")
	}
	return in, nil
}

var errBadBinding = reject(http.StatusUnauthorized, "unauthorized", "the EAB key is unknown, wrong, already used, or for another directory")

// bind verifies an external account binding (RFC 8555, section 7.3.4), and uses up its key.
func (x *exchange) bind(account *conclavev1.ACMEAccountRecord, binding []byte) error {
	m, err := parseMessage(binding, macAlgorithms)
	if err != nil {
		return err
	}
	if m.KeyID == "" || len(m.KeyID) > 64 || m.Nonce != nil && *m.Nonce != "" || m.URL != x.url(x.resource) {
		return malformed("the external account binding must have a kid, the url of the request and no nonce")
	}
	stored, found, err := engine.Load(x.call.Tx, bindingsPrefix+m.KeyID, new(conclavev1.ACMEBindingRecord))
	if err != nil {
		return err
	}
	if !found || stored.Directory != x.prefix {
		return errBadBinding
	}
	payload, ok := m.verify(stored.Key)
	if !ok {
		return errBadBinding
	}
	if key, err := parseJWK(payload); err != nil || !key.equal(x.key.key) {
		return malformed("the external account binding must contain the key that signed the request")
	}
	x.call.Tx.Delete(bindingsPrefix + m.KeyID)
	x.call.Audit("eab_id", m.KeyID)
	account.EabId, account.Sponsor = m.KeyID, stored.Creator
	return nil
}
