package ssh

import (
	"encoding/base64"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/krl"
)

// authority serves orders and the replay of lost revocations.
var authority = &engine.Authority{
	Kind: engine.KindSSHCertificate, Replay: replayRevocation, ParseLists: parsePublished,
	IssuerIDs: func(call *engine.Call, ref string) ([]string, error) {
		_, i, err := findIssuer(call.Tx, ref)
		return []string{i.GetId()}, err
	},
	Republish: func(call *engine.Call) error { touchList(call); return nil },
}

var drill = engine.Drill{List: "krl", Issue: []engine.DrillRequest{
	{Path: "config/ca", Body: `{"generate_signing_key": true, "key_type": "ed25519"}`},
	{Path: "roles/canary", Body: `{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "canary", "ttl": "1h"}`},
	{Path: "sign/canary", Body: `{"public_key": "{{public_key}}", "valid_principals": "canary"}`},
}}

func replayRevocation(call *engine.Call, r engine.Revocation) (added bool, err error) {
	c := &engine.Issued{Serial: r.Serial, Expires: r.Expires}
	if revoked, err := isRevoked(call, c); revoked || err != nil {
		return false, err
	}
	c.Issuer = r.Issuer
	return true, revokeIssued(call, c)
}

// parsePublished cannot tell whose list it has, because a KRL is not signed and names no CA.
func parsePublished(_ *engine.Call, files [][]byte) (*engine.PublishedLists, error) {
	out := new(engine.PublishedLists)
	for n, file := range files {
		list, err := krl.Parse(file)
		if err != nil {
			return nil, invalid("list %d is not a KRL that a mount has published", n+1)
		}
		if changed := time.UnixMilli(int64(list.Version)); list.Version != 0 && changed.After(out.Generated) {
			out.Generated = changed
		}
		for _, serial := range list.Serials {
			out.Revocations = append(out.Revocations, engine.Revocation{Serial: formatSerial(serial)})
		}
		for _, key := range list.Keys {
			out.Revocations = append(out.Revocations, engine.Revocation{Serial: keyMark + base64.StdEncoding.EncodeToString(key)})
		}
	}
	return out, nil
}
