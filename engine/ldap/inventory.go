package ldap

import (
	"cmp"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func inventory() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindConnection, engine.KindStaticAccount, engine.KindDynamicAccount},
		Scan:  engine.NamesBelow(configPath, staticPrefix), Get: entryOf, Leased: leasedEntry, OpenStored: held, Shared: []string{configPath},
		Labels: func(tx engine.Tx, name string) (engine.Labels, error) {
			describe := entryOf
			if strings.HasPrefix(name, credsPrefix) {
				describe = leasedEntry
			}
			e, err := describe(&engine.Call{Path: name, Tx: tx})
			if e == nil {
				return engine.Labels{}, err
			}
			return e.Or(e.Inherited), err
		},
		Grants: engine.AccountGrants(rolePrefix, credsPrefix), RolePrefix: rolePrefix,
		Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
		Changes:   rotatePath,
		Steps:     &engine.Steps{Set: setStep, Retire: retireStep},
		Drill:     engine.Drill{None: "a drill does not create accounts in your directories"},
	}
}

func rotatePath(name string) string {
	if role, static := strings.CutPrefix(name, staticPrefix); static {
		return "rotate-role/" + role
	}
	return "rotate-root"
}

// labeled is the configuration or a role.
type labeled interface {
	GetOwner() string
	GetEnvironment() string
	GetSensitivity() string
}

func labelsOf(l labeled) engine.Labels {
	return engine.Labels{Class: conclavev1.Class_CLASS_PASSWORD, Owner: l.GetOwner(), Environment: l.GetEnvironment(), Sensitivity: l.GetSensitivity()}
}

// inherited returns the labels of the configuration, which apply to roles without their own.
func inherited(tx engine.Tx) (engine.Labels, error) {
	r, _, err := loadAccount(tx, configPath)
	return labelsOf(r.Config), err
}

func checkLabels(call *engine.Call, before, after labeled, exists bool) (err error) {
	for i, value := range labelsOf(after).Values() {
		if err := engine.CheckLine(engine.LabelNames[i], value, engine.MaxLabel); err != nil {
			return err
		}
	}
	var base engine.Labels
	if _, isConfig := after.(*conclavev1.LDAPConfig); !isConfig {
		base, err = inherited(call.Tx)
	}
	var previous *engine.Labels
	if exists {
		previous = new(labelsOf(before).Or(base))
	}
	return cmp.Or(err, call.Options.CheckLabels(previous, labelsOf(after).Or(base)))
}

// credential returns nil if Call.Path names no stored password.
func credential(call *engine.Call) (*peerv1.LDAPAccountRecord, error) {
	if call.Path != configPath && !strings.HasPrefix(call.Path, staticPrefix) {
		return nil, nil
	}
	r, exists, err := loadAccount(call.Tx, call.Path)
	if err != nil || !exists {
		return nil, err
	}
	return r, nil
}

func entryOf(call *engine.Call) (*engine.Entry, error) {
	r, err := credential(call)
	if r == nil {
		return nil, err
	}
	e := &engine.Entry{Made: engine.UnixTime(r.Rotated), Generation: r.Generation + 1, Can: engine.Rotate, Scheduled: engine.UnixTime(r.Next), Warning: r.Warning}
	if r.Rejected {
		e.Failure = rejection(call.Path)
	}
	if call.Path == configPath {
		e.Kind, e.Labels, e.Holder, e.Identity = engine.KindConnection, labelsOf(r.Config), r.Config.GetBinddn(), []byte(r.Config.GetBinddn())
		return e, nil
	}
	e.Kind, e.Labels, e.Holder, e.Identity, e.Parent = engine.KindStaticAccount, labelsOf(r.Role), r.Role.GetUsername(), []byte(r.Dn), configPath
	e.Inherited, err = inherited(call.Tx)
	return e, err
}

// leasedEntry also describes the accounts of a role that was deleted.
func leasedEntry(call *engine.Call) (*engine.Entry, error) {
	name, _, _ := strings.Cut(strings.TrimPrefix(call.Path, credsPrefix), "/")
	r, _, err := roles.Find(call.Tx, name)
	if err != nil {
		return nil, err
	}
	base, err := inherited(call.Tx)
	return &engine.Entry{Kind: engine.KindDynamicAccount, Labels: engine.Labels{Class: base.Class}, Inherited: labelsOf(r).Or(base), Parent: rolePrefix + name}, err
}

func held(call *engine.Call) (all []engine.Held, err error) {
	r, err := credential(call)
	for _, password := range append([]string{r.GetPassword()}, r.GetPending()...) {
		if password != "" {
			all = append(all, engine.Held{Data: []byte(password), Current: true})
		}
	}
	if r.GetPrevious() != "" {
		all = append(all, engine.Held{Data: []byte(r.Previous)})
	}
	return all, err
}
