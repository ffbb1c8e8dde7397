package awsapi

import (
	"cmp"
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const defaultPassword, maxPassword = 32, 4096

type passwordInput struct {
	PasswordLength                     *int
	ExcludeCharacters                  string
	ExcludeLowercase, ExcludeUppercase bool
	ExcludeNumbers, ExcludePunctuation bool
	IncludeSpace                       bool
	RequireEachIncludedType            *bool
}

func (in passwordInput) rules() (*password.Rules, error) {
	rules, least, required := &password.Rules{Length: *cmp.Or(in.PasswordLength, new(defaultPassword))}, 0, 0
	if *cmp.Or(in.RequireEachIncludedType, new(true)) {
		least = 1
	}
	add := func(excluded bool, characters string, least int) {
		allowed := strings.Join(strings.FieldsFunc(characters, func(r rune) bool { return strings.ContainsRune(in.ExcludeCharacters, r) }), "")
		if !excluded && allowed != "" {
			rules.Charsets, required = append(rules.Charsets, password.Charset{Characters: allowed, Least: least}), required+least
		}
	}
	add(in.ExcludeLowercase, "abcdefghijklmnopqrstuvwxyz", least)
	add(in.ExcludeUppercase, "ABCDEFGHIJKLMNOPQRSTUVWXYZ", least)
	add(in.ExcludeNumbers, "0123456789", least)
	add(in.ExcludePunctuation, "!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~", least)
	add(!in.IncludeSpace, " ", 0)
	switch shortest := max(required, 1); {
	case len(rules.Charsets) == 0:
		return nil, fault.New(fault.Invalid, "the request excludes all characters")
	case rules.Length < shortest || rules.Length > maxPassword:
		return nil, fault.New(fault.Invalid, "PasswordLength must be between %d and %d", shortest, maxPassword)
	}
	return rules, nil
}

func (c *call) getRandomPassword(ctx context.Context, in passwordInput) (out struct{ RandomPassword string }, err error) {
	if _, err := c.caller(ctx); err != nil {
		return out, err
	}
	rules, err := in.rules()
	if err == nil {
		out.RandomPassword, err = rules.Generate()
	}
	return out, err
}
