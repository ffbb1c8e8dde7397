package idtoken

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// defaultKey is generated when a role first names it.
	defaultKey = keyPrefix + "default"
	// federationKey is outside of keyPrefix, so no role can name it.
	federationKey = string(federation) + "/key"

	day = 24 * 3600
	// maxPeriods bounds the retired versions that scheduled rotations leave.
	maxPeriods = 10
	// maxKeys and maxRetired bound the key set, which anonymous callers can fetch.
	maxKeys    = 100
	maxRetired = 50
)

type keyRecord = peerv1.IdentityTokenKeyRecord

func keyRoutes() []engine.Route {
	write := engine.Handle(engine.Write, keyPrefix+"{name}", "create or update a signing key", writeKey)
	write.Exists = func(call *engine.Call) (bool, error) {
		_, ok, err := call.Tx.Get(keyPath(call))
		return ok, err
	}
	return []engine.Route{
		write,
		engine.Handle(engine.Read, keyPrefix+"{name}", "read the settings of a signing key", readKey),
		engine.Handle(engine.Delete, keyPrefix+"{name}", "delete a signing key", deleteKey).WithAccess(impact.Withdraws),
		engine.Handle(engine.List, "oidc/key", "list signing keys", listKeys),
		engine.Handle(engine.Write, keyPrefix+"{name}/rotate", "rotate a signing key", rotateKey).WithAccess(impact.Withdraws),
		engine.Handle(engine.Write, federationKey, "update the federation key", writeKey),
		engine.Handle(engine.Read, federationKey, "read the settings of the federation key", readKey),
		engine.Handle(engine.Write, federationKey+"/rotate", "rotate the federation key", rotateKey).WithAccess(impact.Withdraws),
	}
}

func keyPath(call *engine.Call) string {
	if strings.HasPrefix(call.Route.Pattern, federationKey) {
		return federationKey
	}
	return keyPrefix + call.Path
}

var errNoKey = fault.New(fault.NotFound, "there is no such signing key; run 'conclave list identity/oidc/key'")

// loadKey returns a record with default settings and no versions if the key does not exist.
func loadKey(tx engine.Tx, path string) (*keyRecord, error) {
	k, ok, err := engine.Load(tx, path, new(keyRecord))
	if !ok {
		k.Settings = &conclavev1.IdentityTokenKey{Algorithm: "RS256", RotationPeriod: day, VerificationTtl: day}
		if isBuiltIn(path) {
			k.Settings.AllowedClientIds = []string{"*"}
		}
	}
	return k, err
}

func isBuiltIn(path string) bool { return path == defaultKey || path == federationKey }

// findKey is loadKey for a key that must exist or be built in.
func findKey(tx engine.Tx, path string) (*keyRecord, error) {
	k, err := loadKey(tx, path)
	if err == nil && k.Current == nil && !isBuiltIn(path) {
		err = errNoKey
	}
	return k, err
}

// ensureKey is findKey, and generates a built-in key at its first use.
func ensureKey(ctx context.Context, call *engine.Call, path string) (*keyRecord, error) {
	k, err := findKey(call.Tx, path)
	if err != nil || k.Current != nil {
		return k, err
	}
	return k, rotate(ctx, call, path, k, nil)
}

func nextRotation(k *keyRecord) time.Time {
	return time.Unix(k.Rotated+int64(k.Settings.RotationPeriod), 0)
}

func writeKey(ctx context.Context, call *engine.Call, in *conclavev1.IdentityTokenKey) (*conclavev1.Nothing, error) {
	path := keyPath(call)
	if err := engine.CheckItemName(call.Path); err != nil && path != federationKey {
		return nil, err
	}
	k, err := loadKey(call.Tx, path)
	if err != nil {
		return nil, err
	}
	if k.Current == nil && !isBuiltIn(path) && len(entities.keyPaths(call.Tx)) >= maxKeys {
		return nil, fault.New(fault.Precondition, "a namespace can have at most %d signing keys; let several roles use one key", maxKeys)
	}
	engine.Update(k.Settings, in)
	if err := checkKey(call.Tx, path, k.Settings); err != nil {
		return nil, err
	}
	if k.Current.GetAlgorithm() != k.Settings.Algorithm {
		return new(conclavev1.Nothing), rotate(ctx, call, path, k, nil)
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, path, k)
}

func checkKey(tx engine.Tx, path string, s *conclavev1.IdentityTokenKey) error {
	s.Algorithm, s.RotationPeriod, s.VerificationTtl = cmp.Or(s.Algorithm, "RS256"), cmp.Or(s.RotationPeriod, day), cmp.Or(s.VerificationTtl, day)
	switch {
	case !slices.Contains(algorithms, algorithm(s.Algorithm)):
		return invalid("algorithm must be RS256, RS384, RS512, ES256, ES384, ES512 or EdDSA")
	case s.RotationPeriod < 60 || max(s.RotationPeriod, s.VerificationTtl) > engine.Century:
		return invalid("rotation_period must be at least one minute, and no duration can exceed 100 years")
	case s.VerificationTtl > maxPeriods*s.RotationPeriod:
		return invalid("verification_ttl cannot exceed %d times rotation_period", maxPeriods)
	case path == federationKey && (s.Algorithm != "RS256" || s.VerificationTtl < defaultTTL):
		return invalid("the federation key requires the algorithm RS256 and a verification_ttl of at least 15 minutes")
	}
	role, err := roleUsing(tx, path, s.VerificationTtl)
	if role != "" {
		return invalid("verification_ttl cannot be shorter than the ttl of the role %s", role)
	}
	return err
}

func readKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.IdentityTokenKey, error) {
	k, err := findKey(call.Tx, keyPath(call))
	return k.Settings, err
}

func listKeys(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(call.Tx, "oidc/key", in.After)), nil
}

func deleteKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	path := keyPath(call)
	if _, err := findKey(call.Tx, path); err != nil {
		return nil, err
	}
	role, err := roleUsing(call.Tx, path, 0)
	if role != "" {
		return nil, fault.New(fault.Precondition, "the role %s uses this key; delete the role or change its key first", role)
	}
	call.Tx.Delete(path)
	return new(conclavev1.Nothing), err
}

func rotateKey(ctx context.Context, call *engine.Call, in *conclavev1.IdentityTokenRotateRequest) (*conclavev1.Nothing, error) {
	k, err := findKey(call.Tx, keyPath(call))
	if err != nil {
		return nil, err
	}
	if in.GetVerificationTtl() > engine.Century {
		return nil, invalid("verification_ttl cannot exceed 100 years")
	}
	if err := rotate(ctx, call, keyPath(call), k, in.VerificationTtl); err != nil {
		return nil, err
	}
	if len(k.Retired) > maxRetired {
		return nil, fault.New(fault.Precondition, "the key has %d earlier versions that are still published; wait, or specify verification_ttl=0", maxRetired)
	}
	return new(conclavev1.Nothing), nil
}
