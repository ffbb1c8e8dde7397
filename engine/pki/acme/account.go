package acme

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"net/mail"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The statuses of accounts, orders, authorizations and challenges.
const (
	statusPending     = "pending"
	statusReady       = "ready"
	statusValid       = "valid"
	statusInvalid     = "invalid"
	statusExpired     = "expired"
	statusDeactivated = "deactivated"
	statusRevoked     = "revoked"
)

// holderKind names accounts in audit records and as holders of certificates.
const holderKind = "acme account"

const maxContacts = 10

var errNoAccount = reject(http.StatusBadRequest, "accountDoesNotExist", "there is no such account in this directory")

// loadAccount returns nil for an unknown ID.
func loadAccount(tx engine.Tx, id string) (*conclavev1.ACMEAccountRecord, error) {
	account, found, err := engine.Load(tx, accountsPrefix+id, new(conclavev1.ACMEAccountRecord))
	if err != nil || !found {
		return nil, err
	}
	return account, nil
}

func (x *exchange) keyPath(key *publicKey) string {
	digest := sha256.Sum256([]byte(x.prefix + key.thumbprint))
	return keysPrefix + hex.EncodeToString(digest[:])
}

// accountOf returns the account of a key in this directory, or nil.
func (x *exchange) accountOf(key *publicKey) (*conclavev1.ACMEAccountRecord, error) {
	id, found, err := x.call.Tx.Get(x.keyPath(key))
	if err != nil || !found {
		return nil, err
	}
	return loadAccount(x.call.Tx, string(id.Value))
}

func (x *exchange) storeAccount(account *conclavev1.ACMEAccountRecord, key *publicKey) error {
	x.call.Tx.Put(x.keyPath(key), &engine.Record{Value: []byte(account.Id)})
	return engine.Store(x.call.Tx, accountsPrefix+account.Id, account)
}

// admit rejects an account unless it may send requests, and otherwise names it in the audit log. A
// rejected account stays anonymous there, so that it cannot fill the log.
func (x *exchange) admit(account *conclavev1.ACMEAccountRecord) error {
	if account.Status != statusValid {
		return reject(http.StatusUnauthorized, "unauthorized", "the account is %s", account.Status)
	}
	if account.EabId == "" && x.config.EabPolicy == eabAlways {
		return reject(http.StatusUnauthorized, "externalAccountRequired", "the account has no external account binding; register a new account with an EAB key")
	}
	if gate, ok := x.call.Identity.(engine.SponsorGate); ok {
		if err := gate.AdmitSponsored(engine.DecodeHolder(account.Sponsor), x.role.Name); err != nil {
			return err
		}
	}
	x.call.Identify(holderKind, "acme-"+account.Id, account.Id)
	return nil
}

// sponsored is the identity that certificates are issued to: the account, with the entity and the
// auth role of the caller who created its EAB key. A break-glass order for that caller thus reaches
// them. The account gets none of that caller's template values.
type sponsored engine.Holder

func (s sponsored) Holder() engine.Holder       { return engine.Holder(s) }
func (sponsored) Value(engine.Reference) string { return "" }

func (x *exchange) sponsored() sponsored {
	sponsor, h := engine.DecodeHolder(x.account.Sponsor), x.call.Holder()
	h.Namespace, h.Entity, h.EntityName, h.Origin = sponsor.Namespace, sponsor.Entity, sponsor.EntityName, sponsor.Origin
	return sponsored(h)
}

func (x *exchange) accountResponse(status int, account *conclavev1.ACMEAccountRecord, binding json.RawMessage) *response {
	return addHeader(jsonResponse(status, struct {
		Status  string          `json:"status"`
		Contact []string        `json:"contact,omitempty"`
		Orders  string          `json:"orders"`
		Binding json.RawMessage `json:"externalAccountBinding,omitempty"`
	}{account.Status, account.Contacts, x.url("orders"), binding}), "Location", x.url("account/"+account.Id))
}

func (x *exchange) newAccount() (*response, error) {
	var in struct {
		Contact            []string
		OnlyReturnExisting bool
		Binding            *json.RawMessage `json:"externalAccountBinding"`
	}
	if err := decode(x.payload, &in); err != nil {
		return nil, err
	}
	switch existing, err := x.accountOf(x.key); {
	case err != nil:
		return nil, err
	case existing != nil:
		return x.accountResponse(http.StatusOK, existing, nil), x.admit(existing)
	case in.OnlyReturnExisting:
		return nil, errNoAccount
	}
	if err := checkContacts(in.Contact); err != nil {
		return nil, err
	}
	account := &conclavev1.ACMEAccountRecord{
		Id: newID(x.call), PublicKey: x.key.der, Directory: x.prefix, Status: statusValid, Contacts: in.Contact, Created: x.call.Now.Unix(),
	}
	var binding json.RawMessage
	if in.Binding != nil {
		binding = *in.Binding
		if err := x.bind(account, binding); err != nil {
			return nil, err
		}
	} else if x.config.EabPolicy != eabNotRequired {
		return nil, reject(http.StatusUnauthorized, "externalAccountRequired", "this directory requires an EAB key; an operator creates one at %snew-eab", x.prefix)
	}
	return x.accountResponse(http.StatusCreated, account, binding), cmp.Or(x.admit(account), x.storeAccount(account, x.key))
}

func checkContacts(contacts []string) error {
	if len(contacts) > maxContacts {
		return reject(http.StatusBadRequest, "invalidContact", "an account can have at most %d contacts", maxContacts)
	}
	for _, contact := range contacts {
		address, ok := strings.CutPrefix(contact, "mailto:")
		if !ok {
			return reject(http.StatusBadRequest, "unsupportedContact", "a contact must start with mailto:")
		}
		parsed, err := mail.ParseAddress(address)
		if err != nil || parsed.Address != address || strings.Contains(address, "?") || engine.CheckLine("", address, 254) != nil {
			return reject(http.StatusBadRequest, "invalidContact", "a contact must be one email address without header fields")
		}
	}
	return nil
}

func (x *exchange) updateAccount(id string) (*response, error) {
	account := x.account
	if id != account.Id {
		return nil, unauthorized("the request is signed by another account")
	}
	var in struct {
		Contact *[]string
		Status  string
	}
	if len(x.payload) > 0 {
		if err := decode(x.payload, &in); err != nil {
			return nil, err
		}
	}
	switch {
	case in.Status == statusDeactivated:
		account.Status, account.Revoked = statusDeactivated, x.call.Now.Unix()
		x.call.Audit("account_status", account.Status)
	case in.Contact != nil:
		if err := checkContacts(*in.Contact); err != nil {
			return nil, err
		}
		account.Contacts = *in.Contact
	default:
		return x.accountResponse(http.StatusOK, account, nil), nil
	}
	return x.accountResponse(http.StatusOK, account, nil), x.storeAccount(account, x.key)
}

// changeKey is RFC 8555, section 7.3.5.
func (x *exchange) changeKey() (*response, error) {
	inner, err := parseMessage(x.payload, signatureAlgorithms)
	if err != nil {
		return nil, err
	}
	if inner.JWK == nil || inner.Nonce != nil || inner.URL != x.url(x.resource) {
		return nil, malformed("the inner JWS must have a jwk, the url of the request and no nonce")
	}
	key, err := parseJWK(inner.JWK)
	if err != nil {
		return nil, err
	}
	payload, ok := inner.verify(key.key)
	if !ok {
		return nil, malformed("the inner JWS is not signed by the new key")
	}
	var in struct {
		Account string
		OldKey  json.RawMessage
	}
	if err := decode(payload, &in); err != nil {
		return nil, err
	}
	if old, err := parseJWK(in.OldKey); err != nil || !old.equal(x.key.key) || in.Account != x.url("account/"+x.account.Id) {
		return nil, unauthorized("account and oldKey must be those that signed the request")
	}
	switch other, err := x.accountOf(key); {
	case err != nil:
		return nil, err
	case other != nil:
		p := reject(http.StatusConflict, "malformed", "the new key already belongs to an account")
		p.header = [2]string{"Location", x.url("account/" + other.Id)}
		return nil, p
	}
	x.call.Tx.Delete(x.keyPath(x.key))
	x.account.PublicKey = key.der
	return x.accountResponse(http.StatusOK, x.account, nil), x.storeAccount(x.account, key)
}

const managementPath = "acme/mgmt/account/keyid"

// managementRoutes let operators see and revoke accounts.
func managementRoutes() []engine.Route {
	type account = *conclavev1.ACMEAccount
	return []engine.Route{
		engine.Handle(engine.List, managementPath, "list ACME accounts", func(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
			return engine.ListNames(in, idsBelow(call.Tx, accountsPrefix, in.After)), nil
		}),
		engine.Handle(engine.Read, managementPath+"/{keyid}", "read an ACME account", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (account, error) {
			stored, err := managed(call)
			return describe(stored), err
		}),
		engine.Handle(engine.Write, managementPath+"/{keyid}", "revoke or reinstate an ACME account", setStatus).Freeing(),
	}
}

func managed(call *engine.Call) (*conclavev1.ACMEAccountRecord, error) {
	account, err := loadAccount(call.Tx, call.Path)
	if err == nil && account == nil {
		err = fault.New(fault.NotFound, "there is no such ACME account")
	}
	return account, err
}

func describe(a *conclavev1.ACMEAccountRecord) *conclavev1.ACMEAccount {
	return &conclavev1.ACMEAccount{
		KeyId: a.GetId(), Status: a.GetStatus(), Contacts: a.GetContacts(), Directory: a.GetDirectory() + "directory",
		CreatedTime: timestamp(a.GetCreated()), RevokedTime: timestamp(a.GetRevoked()),
		EabId: a.GetEabId(), EabCreatedBy: engine.DecodeHolder(a.GetSponsor()).Name,
	}
}

func setStatus(_ context.Context, call *engine.Call, in *conclavev1.ACMEAccount) (*conclavev1.ACMEAccount, error) {
	account, err := managed(call)
	switch {
	case err != nil:
		return nil, err
	case in.Status == account.Status:
		return describe(account), nil
	case account.Status == statusDeactivated:
		return nil, fault.New(fault.Precondition, "the client has deactivated this account permanently")
	case in.Status == statusRevoked:
		account.Revoked = call.Now.Unix()
		call.Warn("the certificates of the account stay valid until they expire or are revoked")
	case in.Status == statusValid:
		account.Revoked = 0
	default:
		return nil, fault.New(fault.Invalid, "status must be valid or revoked")
	}
	account.Status = in.Status
	return describe(account), engine.Store(call.Tx, accountsPrefix+call.Path, account)
}
