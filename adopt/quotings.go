//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/codec"
)

// quotings returns the quotings of a secret in this server's files.
func (h *Host) quotings(at location) (all []string) {
	for _, f := range h.journal.Files {
		for _, p := range f.Parts {
			if p.Secret == at && p.Quoting != "" {
				all = append(all, codec.WithoutDigest(p.Quoting))
			}
		}
	}
	return union(all)
}

// unfitFile names a file of any adopted server that cannot hold a value, or returns "".
func (h *Host) unfitFile(s *secret, value string) string {
	rejects := func(quoting string) bool { return codec.Rejects(quoting, value) }
	for _, f := range h.journal.Files {
		if slices.ContainsFunc(f.Parts, func(p part) bool { return p.Secret == s.location && p.Quoting != "" && rejects(p.Quoting) }) {
			return fmt.Sprintf("%q", f.Path)
		}
	}
	for _, other := range s.servers() {
		if other.serial != h.journal.Serial && slices.ContainsFunc(other.Quotings, rejects) {
			return "a file on " + other.String()
		}
	}
	return ""
}

// checkPasswordPolicy names a file that cannot hold every password of the secret's static role.
func (x *Rotation) checkPasswordPolicy(ctx context.Context, s *secret) ([]string, error) {
	if x.options.Connection == "" && s.role == "" {
		return nil, nil // a generated password fits everywhere
	}
	text, err := x.passwordPolicy(ctx, s)
	if errors.Is(err, client.ErrDenied) {
		x.note("Warning: you cannot read the password policy of %s, so nothing checks that the files can hold the new password.", s.name())
		return nil, nil
	}
	if err != nil || text == "" {
		return nil, err
	}
	return x.host.unfitForPolicy(s, text)
}

// passwordPolicy returns "" for the default passwords, which fit everywhere.
func (x *Rotation) passwordPolicy(ctx context.Context, s *secret) (string, error) {
	var config struct {
		Policy string `json:"password_policy"`
	}
	var role struct {
		Connection string            `json:"db_name"`
		Config     map[string]string `json:"credential_config"`
	}
	mount, connection := x.options.connection()
	if roleMount, name, ok := strings.Cut(s.role, staticCreds); ok {
		if err := x.host.call(ctx, "read", roleMount+"/static-roles/"+name, &role); err != nil {
			return "", err
		}
		mount, connection = roleMount, role.Connection
	}
	err := x.host.call(ctx, "read", mount+"/config/"+connection, &config)
	var stored struct{ Policy string }
	if name := cmp.Or(role.Config["password_policy"], config.Policy); name != "" {
		err = x.host.call(ctx, "read", "sys/policies/password/"+name, &stored)
	}
	return stored.Policy, err
}

func (h *Host) unfitForPolicy(s *secret, text string) ([]string, error) {
	rules, err := policy.ParsePassword(text)
	if err != nil {
		return nil, err
	}
	var characters []string
	for _, set := range rules.Charsets {
		characters = union(characters, strings.Split(set.Characters, ""))
	}
	// Quotings reject characters, pairs such as "${", and some first and last characters.
	for _, first := range characters {
		if unfit := h.unfitFile(s, first+strings.Join(characters, first)+first); unfit != "" {
			return []string{unfit + " cannot hold every password of the connection's or role's password_policy (use letters, digits and . _ -)"}, nil
		}
	}
	return nil, nil
}

// places yields the parts that have a quoting, with the literal text before each.
func (f *file) places(yield func(*part, []byte) bool) {
	var before []byte
	for i, p := range f.Parts {
		if before = append(before, p.Text...); p.Quoting != "" && !yield(&f.Parts[i], before) {
			return
		}
	}
}

// followQuotings updates the journal in memory, so that commands reject what the agent rejects.
func (h *Host) followQuotings() {
	for _, f := range h.journal.Files {
		recorded, i := agent.RecordedQuotings(h.changeRecord(f), string(f.template())), 0
		for at := range f.places {
			if i < len(recorded) && codec.IsNarrower(recorded[i], at.Quoting) {
				at.Quoting = recorded[i]
			}
			i++
		}
	}
}

func (f *file) reader() codec.Reader {
	var text []byte
	for _, p := range f.Parts {
		text = append(text, p.Text...)
	}
	return codec.ReaderOf(text)
}

func (p part) narrowed(reader codec.Reader, before []byte, s *secret) string {
	return reader.Narrow(p.Quoting, before, s.value, s.role != "")
}

// restrictQuotings narrows the places that the agent has not: it is older, or its first value
// needed more than the current one.
func (p *Plan) restrictQuotings(read func(location) (*secret, error)) error {
	for _, f := range p.host.journal.Files {
		reader := f.reader()
		for at, before := range f.places {
			if at.narrowed(reader, before, new(secret)) == at.Quoting { // it has no variant
				continue
			}
			s, err := read(at.Secret)
			if err != nil {
				return err
			}
			if quoting := at.narrowed(reader, before, s); quoting != at.Quoting {
				at.Quoting, f.Delivered = quoting, false
				p.note("%s in %s gets a stricter quoting, which can accept fewer symbols, because a shell, systemd or PHP may read it.", at.Key, f.Path)
			}
		}
	}
	return nil
}

// warnOfPHP reports a template of 0.4.0 that accepts a value although PHP may not read it.
func (r *Report) warnOfPHP(f *file, value string, secrets ...location) {
	reader := f.reader()
	if slices.ContainsFunc(f.Parts, func(p part) bool { return slices.Contains(secrets, p.Secret) && reader.MayBreakPHP(p.Quoting, value) }) {
		r.did("Warning: if PHP reads %s, a value with a symbol such as = or ! breaks it. To have values checked, %s.", f.Path, codec.ReaderAdvice)
	}
}

const wholeCodeWarning = "Warning: %s is stored whole. If a shell or another interpreter reads it, anyone who can write its secret can run commands."

func (r *Report) warnOfExecutable(f *file, secrets map[location]*secret) {
	if f.whole() && mayBeCode(f.Path, []byte(secrets[f.Parts[1].Secret].value)) {
		r.did(wholeCodeWarning+" To make it a template, undo it on all servers, and adopt it again.", f.Path)
	}
	reader := f.reader()
	for at, before := range f.places {
		if reader.Named(at.Quoting) || !codec.RunsCommands(at.Quoting, before) {
			continue
		}
		advice := "For a shell, put the value in single quotes: undo the file, change it, and adopt it again"
		if at.narrowed(reader, before, secrets[at.Secret]) != at.Quoting {
			advice = "Repeat `conclave adopt` to prevent that"
		}
		r.did("Warning: if a shell reads %s, anyone who can write %s can run commands. %s.", f.Path, at.Secret.name(), advice)
	}
}
