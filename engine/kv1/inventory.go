package kv1

import (
	"path"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/object"
)

// The engine stores no times, so the age of a secret is unknown, and its labels are the mount's.
func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindSecret},
		Scan:  engine.NamesBelow(""),
		Get: func(call *engine.Call) (*engine.Entry, error) {
			r, ok, err := call.Tx.Get(call.Path)
			if err != nil || !ok {
				return nil, err
			}
			return &engine.Entry{Kind: engine.KindSecret, Identity: object.Digest(r.Value)}, nil
		},
		OpenStored: func(call *engine.Call) ([]engine.Held, error) {
			r, ok, err := call.Tx.Get(call.Path)
			if err != nil || !ok {
				return nil, err
			}
			return []engine.Held{{Data: r.Value, Current: true}}, nil
		},
		OpenFields: func(call *engine.Call) ([]engine.Field, error) {
			r, ok, err := call.Tx.Get(call.Path)
			if err != nil || !ok {
				return nil, err
			}
			return class.SecretFields(conclavev1.Class_CLASS_UNSPECIFIED, class.Value{Object: object.Check(r.Value) == nil, Data: r.Value}, ""), nil
		},
		Describes: func(name string) engine.Permission {
			directory, _ := path.Split(name)
			return engine.Permission{Verb: engine.List, Path: strings.TrimSuffix(directory, "/")}
		},
		Changes: func(name string) string { return name },
		Drill:   engine.Drill{Write: "canary", Body: `{"password": "` + engine.DrillSecret + `"}`, Read: "canary"},
	}
}
