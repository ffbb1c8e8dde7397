package idtoken

import (
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

var allKeys = engine.NamesBelow(keyPrefix, federationKey)

// credentials lists the signing keys. The tokens are not stored.
func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindSigningKey}, Scan: allKeys, Get: entryOf,
		Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
		Drill:     engine.Drill{None: "a drill does not issue tokens that other systems accept"},
	}
}

func entryOf(call *engine.Call) (*engine.Entry, error) {
	if !strings.HasPrefix(call.Path, keyPrefix) && call.Path != federationKey {
		return nil, nil
	}
	k, err := loadKey(call.Tx, call.Path)
	if err != nil || k.Current == nil {
		return nil, err
	}
	return &engine.Entry{
		Kind: engine.KindSigningKey, Labels: engine.Labels{Class: conclavev1.Class_CLASS_ENCRYPTION_KEY},
		Made: engine.UnixTime(k.Rotated), Generation: k.Generation, Scheduled: nextRotation(k),
	}, nil
}
