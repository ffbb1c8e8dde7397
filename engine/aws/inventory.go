package aws

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (b *backend) inventory() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindConnection, engine.KindStaticAccount, engine.KindDynamicAccount, engine.KindRoleSession},
		Scan:  engine.NamesBelow(rootPath, staticPrefix), Get: keyEntry, OpenStored: held, Leased: leasedEntry, Shared: []string{rootPath},
		Labels: func(tx engine.Tx, name string) (engine.Labels, error) {
			describe := leasedEntry
			if hasKeys(name) {
				describe = keyEntry
			}
			e, err := describe(&engine.Call{Path: name, Tx: tx})
			if e == nil {
				return engine.Labels{}, err
			}
			return e.Or(e.Inherited), err
		},
		Grants: grants, RolePrefix: rolePrefix,
		Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
		Changes: func(name string) string {
			if name == rootPath {
				return "config/rotate-root"
			}
			return "rotate-role/" + roleName(name)
		},
		Steps: &engine.Steps{Create: b.beginStep, Test: awaitStep},
		Drill: engine.Drill{None: "a drill does not create credentials in your AWS accounts"},
	}
}

func grants(_ engine.Tx, name string, g engine.Grants) (engine.Grants, error) {
	if role, ok := strings.CutPrefix(name, rolePrefix); ok {
		paths := []string{"creds/" + role, "sts/" + role}
		g.Read = append(engine.Permissions(engine.Read, paths...), engine.Permissions(engine.Write, paths...)...)
	}
	return g, nil
}

func hasKeys(name string) bool { return name == rootPath || strings.HasPrefix(name, staticPrefix) }

// labeled is the configuration or a role.
type labeled interface {
	GetOwner() string
	GetEnvironment() string
	GetSensitivity() string
}

func labelsOf(l labeled) engine.Labels {
	return engine.Labels{Class: conclavev1.Class_CLASS_API_KEY, Owner: l.GetOwner(), Environment: l.GetEnvironment(), Sensitivity: l.GetSensitivity()}
}

// checkLabels applies the rules of the mount. The labels of config, which may be nil, are
// inherited.
func checkLabels(call *engine.Call, before, after labeled, isNew bool, config *conclavev1.AWSEngineConfig) error {
	for i, value := range labelsOf(after).Values() {
		if err := engine.CheckLine(engine.LabelNames[i], value, engine.MaxLabel); err != nil {
			return err
		}
	}
	var former *engine.Labels
	if !isNew {
		former = new(labelsOf(before).Or(labelsOf(config)))
	}
	return call.Options.CheckLabels(former, labelsOf(after).Or(labelsOf(config)))
}

func checkRoleLabels(call *engine.Call, before, after labeled, isNew bool) error {
	root, err := loadKeys(call.Tx, rootPath)
	if err != nil {
		return err
	}
	return checkLabels(call, before, after, isNew, root.Config)
}

func keyEntry(call *engine.Call) (*engine.Entry, error) {
	if !hasKeys(call.Path) {
		return nil, nil
	}
	k, err := loadKeys(call.Tx, call.Path)
	if err != nil || k.Role == nil && k.Current == nil { // federation stores no credential
		return nil, err
	}
	e := &engine.Entry{
		Kind: engine.KindConnection, Labels: labelsOf(k.Config), Made: engine.UnixTime(k.Rotated), Generation: k.Generation + 1,
		Identity: []byte(k.Id), Holder: k.Arn, Can: engine.Rotate, Scheduled: k.scheduled(), Failure: k.Failure,
	}
	if k.Role == nil {
		if k.Previous != nil { // a compromised key is not replaced while it works
			e.Generation--
		}
		return e, nil
	}
	root, err := loadKeys(call.Tx, rootPath)
	e.Kind, e.Labels, e.Inherited, e.Parent, e.Alternates = engine.KindStaticAccount, labelsOf(k.Role), labelsOf(root.Config), rootPath, true
	return e, err
}

// leasedEntry also describes the credentials of a role that was deleted.
func leasedEntry(call *engine.Call) (*engine.Entry, error) {
	if !strings.HasPrefix(call.Path, "creds/") && !strings.HasPrefix(call.Path, "sts/") {
		return nil, nil
	}
	r, _, err := roles.Find(call.Tx, roleName(call.Path))
	if err != nil {
		return nil, err
	}
	root, err := loadKeys(call.Tx, rootPath)
	e := &engine.Entry{
		Kind: engine.KindDynamicAccount, Labels: engine.Labels{Class: conclavev1.Class_CLASS_API_KEY},
		Inherited: labelsOf(r).Or(labelsOf(root.Config)), Parent: rolePrefix + roleName(call.Path),
	}
	if r.CredentialType == assumedRole {
		e.Kind = engine.KindRoleSession
	}
	return e, err
}

// held returns the secrets that AWS accepts.
func held(call *engine.Call) (all []engine.Held, err error) {
	if !hasKeys(call.Path) {
		return nil, nil
	}
	k, err := loadKeys(call.Tx, call.Path)
	for _, key := range []*peerv1.AWSEngineKey{k.Current, k.Pending, k.Previous} {
		if key != nil {
			all = append(all, engine.Held{Data: []byte(key.Secret), Current: true})
		}
	}
	return all, err
}

func (b *backend) beginStep(ctx context.Context, call *engine.Call, r engine.Rotation) error {
	switch k, err := existingKeys(call.Tx, call.Path); {
	case err != nil:
		return err
	case k.Step != "":
		return engine.ErrNotYet
	case k.Role == nil:
		return b.beginRoot(ctx, call, k, true)
	default:
		return k.begin(call, r.Compromised)
	}
}

// awaitStep waits for the engine's remaining steps.
func awaitStep(_ context.Context, call *engine.Call, _ engine.Rotation) error {
	switch k, err := existingKeys(call.Tx, call.Path); {
	case err != nil:
		return err
	case k.Step != "":
		return engine.ErrNotYet
	case k.Failure != "":
		return fault.New(fault.Precondition, "%s", k.Failure)
	}
	return nil
}
