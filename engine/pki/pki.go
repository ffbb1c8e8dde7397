// Package pki is an X.509 certificate authority with Vault's API.
//
// Keys and issuers are separate records, which the catalog indexes. Issuers with the same subject
// and key are one CA, and share its revocations and its CRL. A revocation is a record of its own.
// No CRL is stored: each node derives the same bytes from those records
// (docs/internals/design/certificates.md#crls).
package pki

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	rolePrefix   = "roles/"
	issuerPrefix = engine.IssuerPrefix
	keyPrefix    = "key/"
	certPrefix   = "cert/"

	catalogPath       = engine.IssuerCatalog
	schedulePath      = engine.Private + "schedule"
	tidyPath          = engine.Private + "tidy"
	periodPath        = engine.Private + "crl-period"
	headPrefix        = engine.Private + "crl/"
	revokedPrefix     = engine.RevokedPrefix
	readersPrefix     = engine.Private + "readers/"
	compromisedPrefix = engine.Private + "compromised/"
)

const (
	day = 24 * time.Hour
	// backdate allows for clients whose clocks are behind.
	backdate = 30 * time.Second
)

// Engine returns the engine for mounts of type "pki".
func Engine() engine.Engine {
	return engine.Engine{
		Type: "pki", Summary: "issues and revokes X.509 certificates",
		Records: engine.Declare(engine.RestoreWithMount,
			rolePrefix+"*", issuerPrefix+"*", keyPrefix+"*", certPrefix+"*", "config/*",
			catalogPath, schedulePath, tidyPath, periodPath, headPrefix+"*", revokedPrefix+"*", readersPrefix+"*", compromisedPrefix+"*",
			engine.DuePattern, engine.AlarmPattern),
		Credentials: credentials(),
		Importer:    &engine.Importer{Put: putImported, Remove: removeImported},
		Due:         due,
		Redate:      redate,
		Used:        storeReaders,
		Routes: withSynonyms(slices.Concat(
			engine.Settings(impact.Either, roleRoutes(), roles.Pattern), leafRoutes(), caRoutes(),
			engine.Settings(impact.Neutral, slices.Concat(importRoutes(), issuerRoutes(), keyRoutes(), configRoutes(), fetchRoutes(), documentRoutes())), rotationRoutes(),
			revokeRoutes(), engine.Settings(impact.Neutral, crlRoutes()), signCRLRoutes(), ocspRoutes(), engine.Settings(impact.Neutral, tidyRoutes()),
		)),
		External: engine.External{Effects: map[string]engine.Effect{leaseEnd: noEffect}, Settled: revokeLeased},
	}
}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

func corrupt(err error) error {
	return fault.Wrap(err, fault.Internal, "cannot decode a stored record: it is corrupt, or a newer version wrote it")
}

// seconds converts a duration of the API, which can be too large for time.Duration.
func seconds(n uint64) time.Duration { return time.Duration(min(n, engine.Century)) * time.Second }

// cached returns a record that many requests read, or an empty message. Callers must not modify it.
func cached[T proto.Message](call *engine.Call, path string, empty T) (T, bool, error) {
	m, ok, err := engine.Parsed(call, path, func(r *engine.Record) (T, error) {
		m := empty.ProtoReflect().New().Interface().(T)
		if err := proto.Unmarshal(r.Value, m); err != nil {
			return empty, corrupt(err)
		}
		return m, nil
	})
	if err != nil || !ok {
		return empty, false, err
	}
	return m, true, nil
}

// without returns a route that rejects some fields of the message that it shares with others.
func without(r engine.Route, fields ...string) engine.Route {
	return onUnusedField(r, fields, func(_ *engine.Call, name string) error { return invalid("this endpoint does not accept %s", name) })
}

// ignoring is without with a warning, for fields that belong to another step. 'vault pki issue'
// sends all its fields to both steps of creating an intermediate.
func ignoring(r engine.Route, step string, fields ...string) engine.Route {
	return onUnusedField(r, fields, func(call *engine.Call, name string) error {
		call.Warn("%s has no effect here; specify it when you %s", name, step)
		return nil
	})
}

func onUnusedField(r engine.Route, fields []string, found func(call *engine.Call, name string) error) engine.Route {
	handle := r.Handle
	r.Handle = func(ctx context.Context, call *engine.Call, in proto.Message) (proto.Message, error) {
		m := in.ProtoReflect()
		for _, name := range fields {
			if !m.Has(m.Descriptor().Fields().ByName(protoreflect.Name(name))) {
				continue
			}
			if err := found(call, name); err != nil {
				return nil, err
			}
		}
		return handle(ctx, call, in)
	}
	return r.Accepts(schema.Omitting(fields...))
}

// signing marks a route that signs or generates a key, which Go does with its own randomness.
func signing(r engine.Route) engine.Route {
	r.Nondeterministic = true
	return r
}

func anonymous(r engine.Route) engine.Route {
	r.Anonymous = true
	return r
}

func sudo(r engine.Route) engine.Route {
	r.Sudo = true
	return r
}

// param returns a path parameter, or the fallback if the route has none of that name.
func param(call *engine.Call, name, fallback string) string {
	if slices.Contains(call.Route.Params, name) {
		return call.Param(name)
	}
	return fallback
}

func given(names []string, field string) bool { return slices.Contains(names, field) }

func rfc3339(t time.Time) string { return t.UTC().Format(time.RFC3339) }
