package approle

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func importedPath(edition string, mac []byte) string {
	return secretPrefix + edition + "/vault-" + hex.EncodeToString(mac)
}

// locate returns the path of a secret ID. One from Vault is stored under Vault's HMAC of it.
func locate(tx engine.Tx, role *peerv1.AppRoleRecord, secretID string) string {
	if role.ImportedHmacKey != "" {
		mac := hmac.New(sha256.New, []byte(role.ImportedHmacKey))
		mac.Write([]byte(secretID))
		path := importedPath(role.Edition, mac.Sum(nil))
		if _, ok, err := tx.Get(path); ok || err != nil { // the caller's read reports the error
			return path
		}
	}
	return secretPath(role.Edition, secretID)
}

func importSecretID(_ context.Context, call *engine.Call, item *conclavev1.ImportItem) ([]string, error) {
	in := item.SecretId
	if in == nil {
		return nil, engine.ErrNotImportable
	}
	if len(in.Hmac) != sha256.Size || len(in.HmacKey) < 16 || !random.MatchString(in.Accessor) {
		return nil, fault.New(fault.Invalid, "a secret ID requires its HMAC-SHA-256, the role's HMAC key, and a UUID as its accessor")
	}
	name := strings.ToLower(in.Role)
	role, err := find(call.Tx, name)
	if err = cmp.Or(err, auth.CheckNetworks("cidrs", in.Cidrs), auth.CheckNetworks("token_cidrs", in.TokenCidrs)); err != nil {
		return nil, err
	}
	path, accessor := importedPath(role.Edition, in.Hmac), accessorPrefix+role.Edition+"/"+in.Accessor
	if r, taken, err := call.Tx.Get(accessor); err != nil || taken && string(r.Value) != path {
		return nil, fault.Wrap(err, fault.AlreadyExists, "another secret ID has this accessor")
	}
	old, exists, err := readSecretID(call.Tx, path)
	if err != nil {
		return nil, err
	}
	if exists { // a custom secret ID can have been registered again
		remove(call.Tx, role.Edition, path, old)
	}
	if role.ImportedHmacKey != in.HmacKey {
		role.ImportedHmacKey = in.HmacKey
		if err := engine.Store(call.Tx, rolePrefix+name, role); err != nil {
			return nil, err
		}
	}
	s := &peerv1.SecretIDRecord{
		Accessor: in.Accessor, Created: min(in.Created, call.Now.Unix()), Expires: in.Expires, Limited: in.Uses > 0, Uses: in.Uses, Cidrs: in.Cidrs, TokenCidrs: in.TokenCidrs, Metadata: in.Metadata,
		Creators: call.Lineage(),
	}
	call.Tx.Put(accessor, &engine.Record{Index: engine.Index{Expires: s.Expires}, Value: []byte(path)})
	return []string{accessor, path}, engine.StoreUntil(call.Tx, path, s, s.Expires)
}
