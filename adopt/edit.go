//go:build linux

package adopt

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/private"
)

// Edit lets a person change the text of an adopted file. The editor gets the name of a private
// file, which has placeholders instead of values. New credentials are stored, and so are the
// settings that match a pattern in store.
func (h *Host) Edit(ctx context.Context, name string, store []string, editor func(file string) error) (*Report, error) {
	f, err := h.adopted(name)
	switch err = cmp.Or(err, checkPatterns(store)); {
	case err != nil:
		return nil, err
	case !h.journal.ReadOnly || !h.linked(f) || len(h.unchecked()) > 0:
		return nil, errors.New("the file is writable, its link was replaced, or the adoption is unfinished; repeat `conclave adopt` first")
	case f.whole():
		return nil, fmt.Errorf("the whole file is a secret; run `conclave adopt replace %s @FILE`", advice.Quote(f.Parts[1].Secret.name()))
	}
	unlock, err := h.lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	secrets, err := h.readExisting(ctx, distinct(secretsOf(f), f.Holds))
	if err = cmp.Or(err, h.checkReaders()); err != nil {
		return nil, err
	}
	dir := h.drafts()
	defer func() { _ = os.RemoveAll(dir) }()
	text, values := f.draft()
	draft := filepath.Join(dir, f.output())
	if err := cmp.Or(makeDir(dir, 0o700), private.Replace(draft, text)); err != nil {
		return nil, err
	}
	if err := editor(draft); err != nil {
		return nil, fmt.Errorf("the editor failed, so nothing was changed: %w", err)
	}
	if text, err = os.ReadFile(draft); err != nil {
		return nil, err
	}
	before, earlier := *f, h.saved()
	f.Parts, f.Delivered, f.Template = partsOf(text, values), false, ""
	if err := cmp.Or(f.checkPlaceholders(&before, values), f.checkSecretsExist(secrets)); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	added, err := h.planAddition(ctx, f, &before, secrets, store)
	if err = cmp.Or(err, f.checkEdit(ctx, secrets, h.name)); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	r := &Report{Done: []string{f.Path + " has the edited text."}}
	if added != nil {
		if err := added.store(ctx, f, r); err != nil {
			return nil, err
		}
	}
	if data, places, err := f.render(secrets); err == nil && describeSettings(f.Path, data, places) != "" {
		r.did("%s If one is secret, repeat the command with --store NAME.", describeSettings(f.Path, data, places))
	}
	for _, at := range secretsOf(&before) {
		if !slices.Contains(secretsOf(f), at) && secrets[at] != nil {
			r.remains("%s no longer has %s. The secret is kept; if nothing else uses the credential, revoke it.", f.Path, at)
		}
	}
	f.Holds = slices.DeleteFunc(distinct(secretsOf(&before), f.Holds), func(at location) bool {
		return secrets[at] == nil || secrets[at].commonplace() || f.count(secrets[at].value) == 0
	})
	if err := h.register(ctx); err != nil {
		return nil, err
	}
	if err := h.deliver(ctx); err != nil {
		return nil, err
	}
	if err := h.applyChanges(ctx, earlier, false); err != nil {
		return nil, err
	}
	if failure := h.applied().Result; failure != "" {
		r.remains("After the edit, %s.", failure)
	}
	return r, nil
}

// readExisting omits deleted secrets, so that an edit can remove them from a file.
func (h *Host) readExisting(ctx context.Context, locations []location) (map[location]*secret, error) {
	all := map[location]*secret{}
	for _, at := range locations {
		s, err := h.read(ctx, at)
		if err == nil {
			all[at] = s
		} else if !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
	}
	return all, nil
}

func (f *file) checkSecretsExist(secrets map[location]*secret) error {
	for _, at := range secretsOf(f) {
		if secrets[at] == nil {
			return fmt.Errorf("%s is deleted; remove its placeholder, or restore it", at)
		}
	}
	return nil
}

var placeholder = lazyregexp.New(`@@[a-z0-9-]+:[A-Z2-7]{8}@@`)

// draft has random placeholders, which the original text cannot contain.
func (f *file) draft() (text []byte, values map[string]part) {
	values = map[string]part{}
	for _, p := range f.Parts {
		if text = append(text, p.Text...); p.isValue() {
			mark := "@@" + p.Secret.name() + ":" + rand.Text()[:8] + "@@"
			text, values[mark] = append(text, mark...), p
		}
	}
	return text, values
}

func partsOf(text []byte, values map[string]part) (parts []part) {
	end := 0
	for _, at := range placeholder.FindAllIndex(text, -1) {
		if value, ok := values[string(text[at[0]:at[1]])]; ok {
			parts, end = append(parts, part{Text: text[end:at[0]]}, value), at[1]
		}
	}
	return append(parts, part{Text: text[end:]})
}

// count returns how often the literal text has a string.
func (f *file) count(text string) (n int) {
	for _, p := range f.Parts {
		n += bytes.Count(p.Text, []byte(text))
	}
	return n
}

// checkPlaceholders fails if the text has gained a piece of a placeholder, or an unknown one.
func (f *file) checkPlaceholders(before *file, values map[string]part) error {
	var pieces []string
	for mark := range values {
		name, random, _ := strings.Cut(strings.Trim(mark, "@"), ":")
		pieces = append(pieces, "@@"+name, random, strings.ToLower(random))
	}
	for _, p := range f.Parts {
		pieces = append(pieces, placeholder.FindAllString(string(p.Text), -1)...)
	}
	if slices.ContainsFunc(pieces, func(piece string) bool { return f.count(piece) > before.count(piece) }) {
		return errors.New("a placeholder is damaged; keep each one exactly as it is, or remove all of it")
	}
	return nil
}

func (f *file) checkEdit(ctx context.Context, secrets map[location]*secret, machine string) error {
	reader := f.reader()
	for at, before := range f.places { // the edit can add or remove the name of the reader
		at.Quoting = reader.Quoting(at.Quoting)
		at.Quoting = at.narrowed(reader, before, secrets[at.Secret])
	}
	data, places, err := f.render(secrets)
	if err != nil || len(places) == 0 {
		return cmp.Or(err, errors.New("no placeholder is left; run `conclave adopt undo FILE` instead"))
	}
	decoded, err := codec.Decode(f.Path, data)
	if err != nil && slices.ContainsFunc(places, func(p codec.Field) bool { return !codec.IsRaw(p.Quoting) }) {
		return errors.New("the edited file cannot be decoded; check its syntax")
	}
	const moved = "%s would belong to another database account; undo the file, change it, and adopt it again"
	var values []string
	accounts := rawAccounts(string(data), err == nil)
	for n, p := range places {
		value := &f.Parts[2*n+1]
		if codec.IsRaw(p.Quoting) {
			if p.Account = accounts[p.Start]; p.Account != nil && secrets[value.Secret].account != nil && !fits(p, machine, secrets[value.Secret].account) {
				return fmt.Errorf(moved, value.Secret.name())
			}
			value.Address = addressOf(p)
			continue
		}
		i := slices.IndexFunc(decoded.Fields, func(d codec.Field) bool { return d.Exact && d.Value == p.Value && d.Start < p.End && p.Start < d.End })
		if i < 0 {
			return fmt.Errorf("the program would read another value for %s; keep the quotes around its placeholder as they were", value.Secret.name())
		}
		if d := decoded.Fields[i]; d.Account != nil && !fits(d, machine, secrets[value.Secret].account) {
			return fmt.Errorf(moved, value.Secret.name())
		}
		// The placeholder can have moved. In an INI file, only the original value selects a
		// quoting.
		if d := decoded.Fields[i]; d.Start == p.Start && d.End == p.End && (decoded.Format != "ini" || keyOf(d) != value.Key) {
			value.Quoting = d.Quoting
		}
		places[n].Line, value.Key, value.Address = decoded.Fields[i].Line, keyOf(decoded.Fields[i]), addressOf(decoded.Fields[i])
		if !secrets[value.Secret].commonplace() {
			values = append(values, p.Value)
		}
	}
	scanner, err := newScanner(values)
	if err != nil {
		return err
	}
	result, err := scanner.Reader(ctx, f.Path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	for _, found := range result.Findings {
		if inRawPlace(data, places, found) {
			continue
		}
		at, ok := (&layout{name: f.Path, text: string(data), File: decoded}).fieldOf(found)
		if !ok || !slices.ContainsFunc(places, func(p codec.Field) bool { return p.Line == at.Line && p.Value == at.Value }) {
			return fmt.Errorf("line %d has a plaintext credential that cannot be stored; give it a setting of its own, or use its placeholder", found.Line)
		}
	}
	return nil
}
