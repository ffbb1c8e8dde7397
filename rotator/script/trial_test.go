package script

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/rotator"
)

type issuer struct {
	quirk string
	names map[string]string // by value
}

func (i issuer) Issue(_ context.Context, r rotator.Request) (rotator.Credential, error) {
	maps.DeleteFunc(i.names, func(_, name string) bool {
		return i.quirk == "one value" || name == r.Rotation && i.quirk != "issue keeps a namesake"
	})
	value := rand.Text()
	if i.quirk != "issue does nothing" {
		i.names[value] = r.Rotation
	}
	return rotator.Credential{Value: value}, nil
}

func (i issuer) Check(_ context.Context, _ rotator.Request, c rotator.Credential) (bool, error) {
	return i.names[c.Value] != "" || i.quirk == "check accepts anything", nil
}

func (i issuer) Revoke(_ context.Context, r rotator.Request, c rotator.Credential) error {
	if i.quirk == "revoke works once" && i.names[c.Value] == "" {
		return errors.New("not found")
	}
	maps.DeleteFunc(i.names, func(value, name string) bool {
		namesake := name == r.Rotation && value != r.Current.Value && i.quirk != "revoke keeps a namesake"
		return namesake || value == c.Value && i.quirk != "revoke does nothing"
	})
	return nil
}

func TestTrialFindsFaultsAndKeepsAWorkingValue(t *testing.T) {
	for quirk, want := range map[string]string{
		"none":                    "time to restart",
		"one value":               "logins fail",
		"check accepts anything":  "wrong value",
		"issue does nothing":      "rejects the new value",
		"issue keeps a namesake":  "make issue remove",
		"revoke does nothing":     "still accepts",
		"revoke works once":       "with repeated steps",
		"revoke keeps a namesake": "make revoke remove",
	} {
		i, saved := issuer{quirk, map[string]string{"first": "first"}}, rotator.Credential{Value: "first"}
		trial := Trial{Rotator: i, Request: rotator.Request{Current: saved}, Save: func(c rotator.Credential) error { saved = c; return nil }}
		err := trial.Run(t.Context())
		if got := fmt.Sprint(err, trial.Passed); !strings.Contains(got, want) || i.names[saved.Value] == "" || err == nil && len(i.names) != 1 {
			t.Errorf("%s: %s; saved %v of %v", quirk, got, saved, i.names)
		}
	}
}
