// Package totp generates and validates time-based one-time passwords (RFC 6238), with Vault's API.
//
// Conclave can take the place of an authenticator app: it imports a key and generates its codes. It
// can also take the place of the service: it generates a key and validates its codes. A validation
// is a write, so a code is accepted once in the whole cluster, and wrong guesses are counted.
package totp

import (
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp"
)

const keyPrefix = "keys/"

// keys holds each key as the request that would import it, with all defaults filled in.
var keys = engine.Collection[*conclavev1.TOTPKeyRequest]{
	Pattern: keyPrefix + "{name}", Kind: "key",
	Missing: func(name string) error { return fault.New(fault.NotFound, "unknown key: %s", name) },
	Changed: func(_ context.Context, call *engine.Call) error { // only deletions get here
		call.Tx.Delete(usagePrefix + call.Path)
		return nil
	},
}

// Engine returns the engine for mounts of type "totp".
func Engine() engine.Engine {
	stored, unknownKey := keys.Routes(), engine.Vault{Missing: engine.BadRequest}
	return engine.Engine{
		Type: "totp", Summary: "generates and validates time-based one-time passwords",
		Records: slices.Concat(
			engine.Declare(engine.RestoreWithMount, keyPrefix+"*"),
			engine.Declare(engine.RestoreNever, usagePrefix+"*", historyPath),
		),
		Credentials: credentials(),
		Routes: []engine.Route{
			engine.Handle(engine.Write, keys.Pattern, "generate or import a key", writeKey).Issuing().
				Accepts(schema.OneOf("key", "url", "generate")).Affecting(impact.Configure|impact.Destroy, keys.Pattern).
				Disclosing("Returns the secret of a TOTP key that the same request generates."),
			engine.Handle(engine.Read, keys.Pattern, "read the settings of a key", readKey).Affecting(impact.Describe, keys.Pattern),
			stored.Delete.Affecting(impact.Configure|impact.Destroy, keys.Pattern), stored.List.Affecting(impact.Describe),
			engine.Handle(engine.Read, "code/{name}", "generate the current code", generateCode).InVault(unknownKey).
				Issuing().Revealing(engine.Credential{Record: keyPrefix, About: keyPrefix}).Affecting(impact.Reveal, keys.Pattern).
				Disclosing("Returns the current code of a TOTP key."),
			engine.Handle(engine.Write, "code/{name}", "validate a code, once", validate).InVault(unknownKey).Freeing().Affecting(impact.Probe, keys.Pattern).
				Disclosing("Compares a code with those of a TOTP key. Wrong codes lock the key."),
		},
	}
}

// key is a stored key that was checked.
type key struct {
	*conclavev1.TOTPKeyRequest
	secret []byte
	period int64
}

func loadKey(call *engine.Call) (*key, error) {
	stored, err := keys.Get(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	k, err := checkKey(stored)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot use the stored key: it is corrupt, or a newer version wrote it")
	}
	return k, nil
}

func (k *key) generator() otp.Key {
	return otp.Key{Secret: k.secret, Algorithm: k.Algorithm, Digits: k.GetDigits(), Period: k.period, Skew: k.GetSkew()}
}

func (k *key) code(step int64) string { return k.generator().Code(step) }

func generateCode(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TOTPCode, error) {
	k, err := loadKey(call)
	if err != nil {
		return nil, err
	}
	return &conclavev1.TOTPCode{Code: k.code(call.Now.Unix() / k.period)}, nil
}
