package totp

import (
	"crypto/sha256"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// The engine stores no times, so the age of a key is unknown, and its labels are the mount's.
func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindTOTPKey},
		Scan:  engine.NamesBelow(keyPrefix),
		Get: func(call *engine.Call) (*engine.Entry, error) {
			name, isKey := strings.CutPrefix(call.Path, keyPrefix)
			if !isKey {
				return nil, nil
			}
			k, ok, err := keys.Find(call.Tx, name)
			if err != nil || !ok {
				return nil, err
			}
			digest := sha256.Sum256([]byte(k.Key))
			return &engine.Entry{Kind: engine.KindTOTPKey, Identity: digest[:], Holder: k.AccountName}, nil
		},
		OpenStored: func(call *engine.Call) ([]engine.Held, error) {
			name, isKey := strings.CutPrefix(call.Path, keyPrefix)
			k, ok, err := keys.Find(call.Tx, name)
			if err != nil || !ok || !isKey {
				return nil, err
			}
			return []engine.Held{{Data: []byte(k.Key), Current: true}}, nil
		},
		Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
		Changes:   func(name string) string { return name },
		Drill:     engine.Drill{Write: keyPrefix + "canary", Body: `{"key": "` + engine.DrillSecret + `"}`, Read: "code/canary"},
	}
}
