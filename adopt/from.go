//go:build linux

package adopt

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/tree"
	"github.com/conclave-secrets/conclave/scan"
)

const maxPlaceholders = 1000

// namedPlaceholder also matches misspelled names, so that they are rejected instead of delivered.
var namedPlaceholder = lazyregexp.New(`@@ *[\w./-]+(:\w*)? *@@`)

// resolveArgument lets the file of a template be missing.
func (p *Plan) resolveArgument(name string) (string, error) {
	if p.options.Template == nil || exists(name) {
		return p.host.resolve(name)
	}
	dir, err := p.host.resolve(filepath.Dir(name))
	return filepath.Join(dir, filepath.Base(name)), err
}

// fromTemplate plans one file whose text is Options.Template.
func (p *Plan) fromTemplate(ctx context.Context) error {
	h, text := p.host, p.options.Template
	if len(text) > maxFile {
		return errors.New("the template is larger than 1 MiB; move the credentials to a smaller file")
	}
	secrets := map[location]*secret{}
	for _, e := range p.catalog.entries {
		if !strings.HasSuffix(e.app(), "/"+h.Environment) {
			continue
		}
		if _, err := h.had(ctx, e, ""); err != nil {
			return err
		} else if e.value != "" {
			secrets[e.location] = e.secret
		}
	}
	next, old := &file{Path: p.Paths[0], Template: fmt.Sprintf("%x", sha256.Sum256(text))}, h.journal.file(p.Paths[0])
	if old != nil && exists(old.Path) && !h.linked(old) {
		old = nil
	}
	if old != nil && old.Template == next.Template {
		return nil
	}
	if err := h.compile(ctx, next, text, secrets); err != nil {
		return fmt.Errorf("cannot use the template for %q: %w", next.Path, err)
	}
	c, row := &candidate{path: next.Path, template: next}, Row{Path: next.Path, Action: "text of the template"}
	for _, at := range secretsOf(next) {
		s := secrets[at]
		c.secrets, row.Contains = append(c.secrets, s), append(row.Contains, at.name())
		if !s.commonplace() && next.count(s.value) > 0 {
			next.Holds = append(next.Holds, at)
		}
		if at.app() != h.app() && !h.AsServer {
			p.note("%s gets read access to %s.", h.Service, at)
		}
	}
	if old != nil {
		old.Delivered = old.Delivered && bytes.Equal(old.template(), next.template())
		old.Parts, old.Holds, old.Template, old.WhyWhole, c.Readers = next.Parts, next.Holds, next.Template, "", old.Readers
	} else if err := tree.At(c.path, func(d *tree.Dir, name string) error { return p.replaceable(ctx, c, d, name) }); err != nil {
		return fmt.Errorf("cannot replace %q: %w", c.path, err)
	}
	p.noteRisks(c, next.whole() && mayBeCode(c.path, []byte(c.secrets[0].value)))
	if old == nil && len(c.Data) == 0 && cmp.Or(p.options.Check, h.journal.Check) != "" {
		p.startNewUnits(ctx)
	}
	row.Readers = c.Readers.String()
	p.Files, p.templated = append(p.Files, row), c
	return nil
}

// startNewUnits plans the start of the named services that could not run without their file,
// because --check needs them.
func (p *Plan) startNewUnits(ctx context.Context) {
	j := &p.host.journal
	for _, unit := range j.Units {
		if s := stateOf(ctx, unit); s["Type"] != "oneshot" && (s.is("failed", "activating") || s.is("inactive") && s.activeSince() == 0) {
			j.Running = union(j.Running, []string{unit})
			p.note("%s is started for the check.", unit)
		}
	}
}

// compile sets the parts of a file.
func (h *Host) compile(ctx context.Context, f *file, text []byte, secrets map[location]*secret) error {
	var values []part
	var texts []string
	end := 0
	for _, span := range namedPlaceholder.FindAllIndex(text, -1) {
		mark := text[span[0]:span[1]]
		name, _, _ := strings.Cut(strings.Trim(string(mark), "@ "), ":")
		texts, end = append(texts, string(text[end:span[0]])), span[1]
		var s *secret
		for at, other := range secrets {
			if at.String() == name || at.Path == h.app()+"/"+name {
				s = other
			}
		}
		switch {
		case len(values) == maxPlaceholders:
			return fmt.Errorf("it has more than %d placeholders; split the file", maxPlaceholders)
		case s == nil:
			return fmt.Errorf("the placeholder on line %d names no adopted secret of %s; see `conclave adopt status` on an adopted server, and use the full path for another service's secret", lineOf(text, string(mark)), h.app())
		case s.custom[rawKey] != "" && codec.Rejects("raw-base64", s.value):
			return fmt.Errorf("%s is stored with the escapes of its file, so a program could read another value here; first run `conclave adopt replace %[1]s`", advice.Quote(s.name()))
		case s.whole && !bytes.Equal(bytes.TrimSpace(text), mark):
			return fmt.Errorf("%s is a whole file, so the template must have only its placeholder", s.name())
		case s.whole:
			f.Parts = []part{{}, {Secret: s.location, Field: s.field}, {}}
			return nil
		}
		values = append(values, part{Secret: s.location, Field: s.field})
	}
	if values == nil {
		return errors.New("it has no placeholder; write @@NAME@@ for each secret, in UTF-8")
	}
	for _, quote := range []string{"", "'", `"`} { // a placeholder of Edit stands for its quotes too
		if f.Parts = placeValues(f.Path, append(texts, string(text[end:])), values, quote); f.Parts != nil {
			break
		}
	}
	if f.Parts == nil {
		return errors.New("each placeholder must be a whole value or a URL's password, outside comments, in a known format; check the syntax")
	}
	for at := range secrets {
		if f.count("@@"+at.name())+f.count(at.name()+"@@") > 0 {
			return fmt.Errorf("a placeholder is damaged; write @@%s@@", at.name())
		}
	}
	return f.checkEdit(ctx, secrets, h.name)
}

// placeValues returns the parts of a file with values between its texts, or nil. It finds the
// quotings with harmless words, so that a secret's writer cannot select a wider one.
func placeValues(name string, texts []string, values []part, quote string) (parts []part) {
	data, probe := []byte(texts[0]), "Probe"+rand.Text()
	for _, after := range texts[1:] {
		line, word := string(data[bytes.LastIndexByte(data, '\n')+1:]), probe
		if strings.Count(line, "'")%2+strings.Count(line, `"`)%2 == 0 {
			word = quote + probe + quote
		}
		data = append(data, word+after...)
	}
	decoded, _ := codec.Decode(name, data)
	fields := slices.DeleteFunc(decoded.Fields, func(f codec.Field) bool { return f.Value != probe })
	if len(fields) != len(values) || codec.Verify(name, data, fields) != nil {
		return nil
	}
	end := 0
	for i, value := range values {
		value.Quoting, value.Key = fields[i].Quoting, keyOf(fields[i])
		parts, end = append(parts, part{Text: data[end:fields[i].Start]}, value), fields[i].End
	}
	return append(parts, part{Text: data[end:]})
}

// replaceable adds a regular or missing file to the plan.
func (p *Plan) replaceable(ctx context.Context, c *candidate, d *tree.Dir, name string) error {
	err := c.read(d, name)
	if errors.Is(err, fs.ErrNotExist) {
		c.Access = tree.Access{UID: d.Owner(), Mode: 0o600}
		c.Readers, err = d.Readers(c.Access)
		p.owners[d.Owner()], c.missing = true, true
	}
	if err != nil {
		return err
	}
	// The old text, with any mark of configuration management, does not matter.
	blank := &candidate{path: c.path, Original: tree.Original{Access: c.Access, Readers: c.Readers}, findings: []scan.Finding{{Path: c.path}}}
	if p.classify(ctx, blank, d, nil); blank.skip != "" {
		return errors.New(blank.skip)
	}
	p.candidates = []*candidate{c}
	return p.checkNothingLost(ctx, c)
}

func (c *candidate) read(d *tree.Dir, name string) error {
	err := d.WithFile(name, func(f *tree.File) error {
		data, err := io.ReadAll(io.LimitReader(f, maxFile+1))
		if err != nil || len(data) > maxFile {
			return cmp.Or(err, errors.New(tooLarge))
		}
		c.Original, err = f.Original(data)
		return err
	})
	if errors.Is(err, tree.ErrChanged) {
		return errors.New("it is not a regular file")
	}
	return err
}

// checkNothingLost fails if a template would overwrite a credential that is not stored.
func (p *Plan) checkNothingLost(ctx context.Context, c *candidate) error {
	var stored []string
	decoded, _ := codec.Decode(c.path, c.Data)
	for _, e := range p.catalog.entries {
		for value := range maps.Values(e.values) {
			present := value == string(c.Data) && value != "" || c.contains(value)
			for _, f := range decoded.Fields {
				if f.Value == value && value != "" {
					present, stored = true, append(stored, string(c.Data[f.Start:f.End]))
				}
			}
			if present {
				stored = append(stored, value)
			}
			if present && value == e.value {
				c.holds = append(c.holds, e.secret)
			}
		}
	}
	found, err := detect(ctx, c.path, string(c.Data))
	for value := range found {
		if !slices.ContainsFunc(stored, func(text string) bool { return strings.Contains(text, value) }) {
			return errors.New("it has a credential that the app has not stored, which would be lost; adopt it once without --from, or remove the credential")
		}
	}
	return err
}

// prepareTemplate is store for a file from a template. A missing file becomes an empty one, which a
// link then replaces like any other.
func (p *Plan) prepareTemplate(ctx context.Context) (err error) {
	h, c := p.host, p.templated
	for _, s := range c.secrets {
		if s.app() != h.app() && err == nil {
			err = h.share(ctx, s)
		}
	}
	for _, s := range c.holds {
		err = cmp.Or(err, h.expose(ctx, s))
	}
	if err == nil && c.missing {
		err = tree.At(c.path, func(d *tree.Dir, name string) error {
			if _, err := d.Stat(name); err == nil {
				return tree.ErrChanged
			}
			return cmp.Or(d.Restore(name, "", nil, c.Access), c.read(d, name))
		})
	}
	if err != nil {
		return fmt.Errorf("%q: %w", c.path, err)
	}
	f := c.template
	f.ID, f.Access, f.Readers, f.DirOwner = rand.Text()[:8], c.Access, c.Readers, c.DirOwner
	return h.leave(ctx, p.catalog.mount, p.Paths, nil)
}
