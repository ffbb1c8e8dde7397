package database

import (
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// plainTries is enough for any policy in which most characters are not hyphens.
const plainTries = 1000

// passwords returns a generator of passwords that some statements accept. A role works every time
// or never, so characters that the statements cannot take are not used.
func (t *target) passwords(call *engine.Call, policy string, statements []string) (func() (string, error), error) {
	generate, err := engine.PasswordsBy(call, policy)
	if err != nil || t.kind.Restricts == nil || !t.kind.Restricts(statements) {
		return generate, err
	}
	if policy != "" {
		rules, err := engine.PasswordRules(call, policy)
		if err != nil {
			return nil, err
		}
		if rules = plainRules(rules); rules == nil {
			return nil, errNotPlain
		}
		generate = rules.Generate
	}
	return func() (string, error) {
		for range plainTries {
			if made, err := generate(); err != nil || statement.Plain("password", made) {
				return made, err
			}
		}
		return "", errNotPlain
	}, nil
}

var errNotPlain = fault.New(fault.Precondition, "a statement has {{password}} inside a longer string, where a password may contain only letters, digits and _ - . @ : + / = $, "+
	"but the password policy requires other characters; write '{{password}}' as a string of its own, or change the policy")

// plainRules removes the characters that are not plain. It returns nil if the rules require them.
func plainRules(rules *password.Rules) *password.Rules {
	plain := &password.Rules{Length: rules.Length}
	for _, set := range rules.Charsets {
		set.Characters = strings.Map(func(r rune) rune {
			if statement.PlainRune("password", r) {
				return r
			}
			return -1
		}, set.Characters)
		if set.Characters != "" {
			plain.Charsets = append(plain.Charsets, set)
		} else if set.Least > 0 {
			return nil
		}
	}
	if len(plain.Charsets) == 0 {
		return nil
	}
	return plain
}

// newPassword returns the next password of an account that is rotated.
func (t *target) newPassword(ctx context.Context, call *engine.Call, policy string, statements []string) (string, error) {
	generate, err := t.passwords(call, policy, statements)
	if err != nil {
		return "", err
	}
	return engine.Ask(ctx, call, "password", func(context.Context) (string, error) { return generate() })
}
