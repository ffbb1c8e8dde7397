//go:build linux

package adopt

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/tree"
	"github.com/conclave-secrets/conclave/scan"
)

// maxFile is the size of the largest KV value, less the JSON around it.
const maxFile = 1<<20 - 32

// maxCredentials is the number of secrets that one agent follows.
const maxCredentials = 1000

// candidate is a file with credentials.
type candidate struct {
	path string
	tree.Original
	findings []scan.Finding
	// skip is the reason and the next step. Inert files, such as logs, configure no program.
	skip  string
	inert bool
	// quiet files are listed only if they have an adopted value.
	quiet bool
	// unlessOpened is the reason to skip a file if the restart does not open it.
	unlessOpened string
	opened       bool
	certificates []string
	// emitted files are left to a deployment.
	emitted bool
	// places are empty for a file that is adopted whole.
	places   []place
	whyWhole string
	secrets  []*secret
	holds    []*secret
	// template replaces the text of a file, which can be missing.
	template *file
	missing  bool
}

// newScanner loads no settings, because the owner of a tree could hide files with them.
func newScanner(values []string) (*scan.Scanner, error) {
	var known []scan.Known
	for _, v := range union(values) {
		if distinctive(v) {
			known = append(known, scan.Known{Name: "adopted", Value: []byte(v)})
		}
	}
	return scan.New(scan.Options{Known: known, Deployed: true})
}

// survey scans twice. The second pass finds copies of values that no detector recognizes there.
func (p *Plan) survey(ctx context.Context) error {
	var values, names []string
	for _, e := range p.catalog.entries {
		if e.app() == p.host.app() || slices.Contains(p.host.journal.Registered, e.location) {
			if _, err := p.host.had(ctx, e, ""); err != nil {
				return err
			}
			values = slices.AppendSeq(values, maps.Values(e.values))
			if a := e.account; a != nil {
				names = append(names, a.User, a.Database)
			}
		}
	}
	if err := p.walk(ctx, nil); err != nil {
		return err
	}
	p.detected = map[string][]string{}
	for _, c := range p.candidates {
		// As a known value, a file that was once stored whole would hide the credentials in it.
		if c.places != nil && slices.ContainsFunc(p.catalog.entries, func(e *entry) bool { return e.whole && e.value == string(c.Data) }) {
			values = slices.DeleteFunc(values, func(v string) bool { return v == string(c.Data) })
		}
		for _, f := range c.findings {
			p.detected[c.path] = append(p.detected[c.path], string(f.Value.Expose()))
		}
		for _, at := range c.places {
			values = append(values, at.Value)
			if a := at.Account; a != nil {
				names = append(names, a.User, a.Database)
			}
		}
	}
	p.stores = append(p.host.packages().stores(), siblings(p.Paths)...)
	err := p.walk(ctx, slices.DeleteFunc(values, func(v string) bool { return slices.Contains(names, v) }))
	p.pairKeys()
	return err
}

func (p *Plan) walk(ctx context.Context, known []string) error {
	scanner, err := newScanner(known)
	if err != nil {
		return err
	}
	p.candidates, p.Links, p.certificates = nil, nil, map[string]pemFile{}
	visitor := tree.Visitor{
		Skips: func(name string) bool { return ctx.Err() != nil || p.host.isOwn(name) },
		File:  func(f *tree.File) error { return p.examine(ctx, scanner, f) },
		Link: func(name, target string) {
			if !filepath.IsAbs(target) {
				target = filepath.Join(filepath.Dir(name), target)
			}
			if !within(target, p.host.directory()) && !within(filepath.Clean(target), p.Paths...) && !p.excluded(name) {
				p.Links = append(p.Links, name)
			}
		},
		Failed: func(name string, err error) {
			p.candidates = append(p.candidates, &candidate{path: name, quiet: p.excluded(name), skip: fmt.Sprintf("not scanned (%v); check it yourself", err)})
		},
	}
	for _, root := range p.Paths {
		if err := tree.Walk(root, visitor); err != nil {
			return err
		}
	}
	visitor.Link, visitor.Failed = func(string, string) {}, func(string, error) {}
	visitor.Skips = func(name string) bool { return within(name, p.Paths...) || p.host.journal.file(name) != nil }
	for _, root := range p.stores {
		_ = tree.Walk(root, visitor) // most servers have none
	}
	return ctx.Err()
}

// MissAdvice works because the second pass finds the copies of a value.
const MissAdvice = "If the scan missed a password, name its file and add --store NAME, or repeat it in a comment, such as `# password = \"VALUE\"`."

// noteMisses reports the files that a person has named, but that yield nothing.
func (p *Plan) noteMisses() {
	for _, name := range union(p.options.Paths, p.options.Include) {
		if s, err := os.Lstat(name); err == nil && s.Mode().IsRegular() && !slices.ContainsFunc(p.candidates, func(c *candidate) bool { return c.path == name }) {
			p.note("Found no credential in %s, which stays as it is. %s", name, MissAdvice)
		}
	}
}

func (p *Plan) noteLinks() {
	if len(p.Links) > 3 {
		p.note("%d links were not followed; --dry-run -o json lists them. To adopt a target, name it.", len(p.Links))
		return
	}
	for _, name := range p.Links {
		p.note("The link %q was not followed. To adopt its target, name it.", name)
	}
}

func (p *Plan) examine(ctx context.Context, scanner *scan.Scanner, f *tree.File) error {
	data, result, err := scanFile(ctx, scanner, f)
	if err != nil {
		return err
	}
	p.noteCertificate(f.Name(), data)
	if len(result.Findings) > 0 || slices.Contains(p.options.Paths, f.Name()) {
		result.Findings = withSelected(result.Findings, f.Name(), data, p.options.Store)
	}
	switch {
	case len(result.Findings) == 0 && !result.Complete():
		return errors.New(result.Gaps[0].Reason)
	case len(result.Findings) == 0 || len(data) == 0:
		return nil
	}
	c := &candidate{path: f.Name(), findings: result.Findings}
	c.Original, err = f.Original(data)
	if p.classify(ctx, c, f.Dir, err); c.skip == "" {
		p.divide(c)
	} else if !within(c.path, p.Paths...) {
		c.quiet = true
	} else if p.host.packages().unchanged(c.path, data) && !slices.Contains(p.options.Paths, c.path) {
		c.quiet = true
		p.note("Files that are as their packages ship them are omitted, although a default password in one may be in use.")
	}
	p.candidates = append(p.candidates, c)
	return nil
}

// divide finds a file's places. A file that another server has stored whole shares that secret.
func (p *Plan) divide(c *candidate) {
	if len(c.findings) > maxCredentials {
		c.skip = fmt.Sprintf("more than %d credentials; split it among several apps", maxCredentials)
		return
	}
	c.places, c.whyWhole = placesIn(c.path, c.Data, c.findings)
	if isOneWord(string(c.Data)) {
		c.whyWhole = ""
	}
	shared := slices.ContainsFunc(p.catalog.entries, func(e *entry) bool {
		return e.whole && len(e.servers()) > 0 && slices.Contains(slices.Collect(maps.Values(e.values)), string(c.Data))
	})
	switch {
	case shared && (c.places != nil || c.whyWhole == fmt.Sprintf(inseparable, 1)): // the scan finds the known file itself
		c.places, c.whyWhole = nil, "a server already uses it that way (undo it on all servers)"
	case !shared && c.places == nil && storedSize(c.Data) > maxFile:
		c.skip = tooLarge
	}
	if c.skip == "" && c.places == nil && mayBeCode(c.path, c.Data) && !p.allowsWholeCode(c.path) {
		c.skip = cmp.Or(c.whyWhole, "only one word") + "; --include stores it whole, which lets its writers run commands"
	}
}

// allowsWholeCode also accepts a file that is an argument.
func (p *Plan) allowsWholeCode(name string) bool {
	f := p.host.journal.file(name)
	return f != nil && f.whole() || slices.Contains(p.options.Include, name) || slices.Contains(p.options.Paths, name)
}

func storedSize(data []byte) int {
	if !utf8.Valid(data) {
		return base64.StdEncoding.EncodedLen(len(data))
	}
	text, _ := json.Marshal(string(data))
	return len(text)
}

func (c *candidate) contains(value string) bool {
	return distinctive(value) && spellings(string(c.Data), value) != nil ||
		slices.ContainsFunc(c.findings, func(f scan.Finding) bool { return string(f.Value.Expose()) == value })
}
