package password

import (
	"slices"
	"strings"
	"unicode"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// For is In for one role of a mount. If adopted files contain the role's password, the policy loses
// the symbols that they cannot hold. Files never prevent the rotation of a compromised password.
func For(tx *state.Tx, mounts *mount.Router, m *mount.Mount, role string, compromised bool) func(string) (*password.Rules, error) {
	return func(name string) (*password.Rules, error) {
		rules, err := In(tx)(name)
		if err != nil || m.Engine.Type != "database" {
			return rules, err
		}
		quotings, err := quotingsOf(tx, mounts, role[strings.LastIndex(role, "/")+1:])
		if err == nil && slices.Contains(quotings, "") { // unknown files get a guess, which cannot fail a rotation
			if fit := fitted(rules, append(quotings, "ini-word")); fit != nil {
				return fit, nil
			}
		}
		switch fit := fitted(rules, quotings); {
		case err == nil && fit != nil:
			return fit, nil
		case compromised:
			return rules, nil
		case err != nil:
			return nil, err
		}
		return nil, fault.New(fault.Precondition, "password policy %s requires symbols that an adopted file of %s cannot hold; add . _ or - to each required set of symbols", name, role)
	}
}

// quotingsOf finds the secret TEAM/SERVICE/ENV/NAME, for which "conclave adopt rotate" creates the
// role TEAM.ENV.SERVICE-NAME.
func quotingsOf(tx *state.Tx, mounts *mount.Router, role string) (all []string, err error) {
	parts := strings.SplitN(role, ".", 3)
	if len(parts) < 3 {
		return nil, nil
	}
	table, err := mounts.Table(tx.View)
	if err != nil {
		return nil, err
	}
	for _, m := range table.ByPath {
		c := m.Engine.Credentials
		if c == nil || c.Values == nil || c.Values.Quotings == nil {
			continue
		}
		for i, r := range parts[2] {
			if r != '-' {
				continue
			}
			path := strings.Join([]string{parts[0], parts[2][:i], parts[1], parts[2][i+1:]}, "/")
			found, err := c.Values.Quotings(&engine.Call{Path: path, Options: m.Options, Tx: tx.View.Begin(false).Below(m.Prefix)})
			if err != nil {
				return nil, err
			}
			all = append(all, found...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// fitted returns nil if the rules require a symbol that does not fit. It keeps all letters and
// digits, because any writer of the secret's metadata can name a quoting.
func fitted(rules *password.Rules, quotings []string) *password.Rules {
	if len(quotings) == 0 {
		return rules
	}
	// Quotings reject characters, pairs such as "${", and some first and last characters.
	kept, pairs := []string{"a"}, ""
	keep := func(r rune) rune {
		c := string(r)
		if unicode.IsLetter(r) || unicode.IsDigit(r) || slices.Contains(kept, c) {
			return r
		}
		sample := c + pairs + c + strings.Join(kept, c) + c + c
		if slices.ContainsFunc(quotings, func(q string) bool { return codec.Rejects(q, sample+sample) && !codec.Rejects(q, "a") }) {
			return -1
		}
		kept, pairs = append(kept, c), sample
		return r
	}
	fit := &password.Rules{Length: rules.Length}
	for _, set := range rules.Charsets {
		if set.Characters = strings.Map(keep, set.Characters); set.Characters != "" {
			fit.Charsets = append(fit.Charsets, set)
		} else if set.Least > 0 {
			return nil
		}
	}
	if fit.Check() != nil {
		return nil
	}
	return fit
}
