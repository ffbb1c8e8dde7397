package acme

import (
	"iter"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// requesters shows the accounts and the unused EAB keys to break-glass orders.
func requesters(call *engine.Call) iter.Seq2[*engine.Requester, error] {
	return func(yield func(*engine.Requester, error) bool) {
		for id := range idsBelow(call.Tx, accountsPrefix, "") {
			a, err := loadAccount(call.Tx, id)
			r := &engine.Requester{
				Record: accountsPrefix + id, Path: managementPath + "/" + id, ID: id, Sponsor: engine.DecodeHolder(a.GetSponsor()), Ended: a.GetStatus() != statusValid,
			}
			if !yield(r, err) {
				return
			}
		}
		for id := range idsBelow(call.Tx, bindingsPrefix, "") {
			b, _, err := engine.Load(call.Tx, bindingsPrefix+id, new(conclavev1.ACMEBindingRecord))
			if !yield(&engine.Requester{Record: bindingsPrefix + id, Path: "eab/" + id, ID: id, Sponsor: engine.DecodeHolder(b.GetCreator())}, err) {
				return
			}
		}
	}
}

func endRequester(call *engine.Call, record string) error {
	id, isAccount := strings.CutPrefix(record, accountsPrefix)
	if !isAccount {
		call.Tx.Delete(record)
		return nil
	}
	account, err := loadAccount(call.Tx, id)
	if account.GetStatus() != statusValid {
		return err
	}
	account.Status, account.Revoked = statusRevoked, call.Now.Unix()
	return engine.Store(call.Tx, record, account)
}
