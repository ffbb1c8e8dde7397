// Package mfa requires a TOTP passcode for logins, whatever their auth method is.
//
// A method holds TOTP settings, an enrollment is one entity's secret for a method, and an
// enforcement says which logins need which methods. All of them belong to one namespace.
package mfa

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	SettingsPath      = "core/mfa/settings"     // peerv1.MFASettings
	enrollmentsPrefix = "core/mfa/enrollments/" // ENTITY/METHOD: peerv1.MFAEnrollment
	pendingPrefix     = "core/mfa/pending/"     // ENTITY: peerv1.MFAPendingLogins

	// maxSettings limits what each login has to decode.
	maxSettings = 256 << 10
)

// Store serves the routes of login MFA and checks logins.
type Store struct {
	Mounts     *mount.Router
	Identities *identity.Store
	Tokens     *token.Store
	// Admit evaluates a login against the break-glass orders.
	Admit func(*state.Tx, *peerv1.TokenRecord) error
}

// Domain returns the routes and records. It must come after the domain that owns "identity/".
func (s *Store) Domain() domain.Domain {
	validate := engine.Handle(engine.Write, "mfa/validate", "complete a login with MFA passcodes", s.validate).Shaped(validateShape).LoggingIn().
		Affecting(impact.Probe).
		Disclosing("Compares a passcode with those of an MFA enrollment. Requires the request ID of a login.")
	validate.Anonymous = true
	return domain.Domain{
		Mounts: map[string]*engine.Engine{"identity": {Routes: engine.Administering(impact.Either, slices.Concat(s.enrollmentRoutes(), methodRoutes(), s.enforcementRoutes())...)}},
		Sys:    engine.Administering(impact.Neutral, validate),
		Records: slices.Concat(
			engine.Declare(engine.RestoreWithCluster, SettingsPath, enrollmentsPrefix+"*"),
			engine.Declare(engine.RestoreNever, pendingPrefix+"*"),
		),
		Tidy: []domain.Search{{Job: "retention", Every: time.Minute, Find: orphanedEnrollments, WhileHeld: true}},
	}
}

type settings struct{ *peerv1.MFASettings }

func loadSettings(tx *state.Tx) (settings, error) {
	stored, err := state.Read(tx, SettingsPath, new(peerv1.MFASettings))
	return settings{stored}, err
}

func (s settings) save(tx *state.Tx) error {
	if proto.Size(s.MFASettings) > maxSettings {
		return fault.New(fault.Invalid, "the MFA methods and enforcements of a namespace are limited to %d KiB; list groups instead of entities", maxSettings>>10)
	}
	return state.Write(tx, SettingsPath, s.MFASettings, 0)
}

// with is m[key] = value for a map that may be nil.
func with[V any](m map[string]V, key string, value V) map[string]V {
	if m == nil {
		m = map[string]V{}
	}
	m[key] = value
	return m
}

// namespaceOf returns the ID and the path of a request's namespace, as Vault shows them.
func namespaceOf(call *engine.Call) (id, path string, err error) {
	v := state.Whole(call.Tx).View
	if path, err = v.Path(); path != "" {
		path += "/"
	}
	return cmp.Or(v.Namespace(), "root"), path, err
}

// shownSettings returns the settings with the fields that are not stored.
func shownSettings(call *engine.Call) (settings, error) {
	all, err := loadSettings(state.Whole(call.Tx))
	if err != nil {
		return all, err
	}
	id, path, err := namespaceOf(call)
	for _, m := range all.Methods {
		m.NamespaceId, m.NamespacePath = id, path
	}
	for _, e := range all.Enforcements {
		e.NamespaceId, e.NamespacePath = id, path
	}
	return all, err
}

func sortedValues[V any](m map[string]V) (values []V) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		values = append(values, m[key])
	}
	return values
}

// listShape turns a list of items into Vault's keys and key_info.
func listShape(list, key string, item proto.Message) engine.Shape {
	return engine.Changed(func(fields map[string]any) {
		keys, info := []string{}, map[string]any{}
		for _, one := range fields[list].([]any) {
			name := one.(map[string]any)[key].(string)
			keys, info[name] = append(keys, name), one
		}
		delete(fields, list)
		fields["keys"], fields["key_info"] = keys, info
	}, func(schema.Type) schema.Type { return schema.Page("The "+list+".", engine.ResponseOf(item)) })
}
