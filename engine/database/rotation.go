package database

import (
	"context"
	"iter"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// credential is what rotation policies know of all passwords of the engine.
var credential = &engine.Index{Class: int32(conclavev1.Class_CLASS_DB_CREDENTIAL), Version: 1}

// rotation lets policies have passwords changed that would get too old: those of static roles,
// whose own schedule goes on besides, and those of connections.
func (d *databases) rotation() *engine.Rotation {
	return &engine.Rotation{
		Secrets: func(tx engine.Tx) iter.Seq2[string, *engine.Index] {
			return func(yield func(string, *engine.Index) bool) {
				for _, folder := range []string{configPath, staticPath} {
					for path := range tx.Scan(folder, "") {
						if !yield(path, credential) {
							return
						}
					}
				}
			}
		},
		Index: func(tx engine.Tx, name string) (*engine.Index, error) {
			if _, there, err := tx.Get(name); err != nil || !there || !strings.HasPrefix(name, configPath) && !strings.HasPrefix(name, staticPath) {
				return nil, err
			}
			return credential, nil
		},
		Written:   writtenAt,
		Describes: func(name string) string { return name },
		Changes: func(name string) string {
			if role, static := strings.CutPrefix(name, staticPath); static {
				return "rotate-role/" + role
			}
			return "rotate-root/" + strings.TrimPrefix(name, configPath)
		},
		Alternates: func(tx engine.Tx, name string) (bool, error) {
			role, static := strings.CutPrefix(name, staticPath)
			if !static {
				return false, nil
			}
			r, err := staticRole(tx, role)
			return r.GetRole().GetAlternateUsername() != "", err
		},
		Begin: func(ctx context.Context, call *engine.Call) error {
			role, static := strings.CutPrefix(call.Path, staticPath)
			if call.Path = role; static {
				return d.rotateNow(ctx, call)
			}
			call.Path = strings.TrimPrefix(call.Path, configPath)
			_, err := d.rotateRoot(ctx, call, new(conclavev1.DatabaseRotateRootRequest))
			return err
		},
	}
}

// writtenAt is 1970 for a password of which nobody knows how old it is.
func writtenAt(tx engine.Tx, name string) (time.Time, error) {
	if role, static := strings.CutPrefix(name, staticPath); static {
		r, err := staticRole(tx, role)
		if err != nil {
			return time.Time{}, err
		}
		return time.Unix(r.Rotated, 0), nil
	}
	c, err := connectionNamed(tx, strings.TrimPrefix(name, configPath))
	if err != nil {
		return time.Time{}, err
	}
	return time.Unix(c.Rotated, 0), nil
}
