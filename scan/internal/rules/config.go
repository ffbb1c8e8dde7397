// Package rules evaluates detection rules in the configuration format of gitleaks.
//
// The default rules are those of gitleaks 8.30.1 (MIT License, copyright 2019 Zachary Rice). Only
// their text is taken from its module.
package rules

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	gitleaks "github.com/zricethezav/gitleaks/v8/config"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// maxExtends bounds a chain of files, and so ends a cycle.
const maxExtends = 8

// File is the content of a .gitleaks.toml.
type File struct {
	Title, Description, MinVersion string
	Extend                         struct {
		Path, URL     string
		UseDefault    *bool
		DisabledRules []string
	}
	Rules      []ruleSpec
	Allowlist  *globalAllowlistSpec
	Allowlists []globalAllowlistSpec
}

type ruleSpec struct {
	ID, Description, Path, Regex string
	SecretGroup                  int
	Entropy                      float64
	Keywords, Tags               []string
	Allowlist                    *allowlistSpec
	Allowlists                   []allowlistSpec
	Required                     []requirement
	SkipReport                   bool
}

// requirement names a rule that must match nearby.
type requirement struct {
	ID                         string
	WithinLines, WithinColumns *int
}

type allowlistSpec struct {
	Description, Condition, RegexTarget string
	Commits, Paths, Regexes, StopWords  []string
	isDefault                           bool
}

type globalAllowlistSpec struct {
	allowlistSpec
	TargetRules []string
}

// Default returns the default rules.
func Default() (*File, error) {
	f, err := parseFile([]byte(gitleaks.DefaultConfig))
	if err != nil {
		return nil, err
	}
	for i := range f.Allowlists {
		f.Allowlists[i].isDefault = true
	}
	return f, nil
}

// Load reads a file and the files that it extends. Unlike in gitleaks, the last one extends the
// default rules unless a file opts out, so that an allowlist or one added rule hides no token.
func Load(path string) (*File, error) { return load(path, 0, true) }

func load(path string, depth int, useDefault bool) (*File, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	f, err := parseFile(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if f.Extend.UseDefault != nil {
		useDefault = *f.Extend.UseDefault
	}
	var base *File
	switch extend := f.Extend; {
	case extend.URL != "":
		err = errors.New("extend.url is not supported; download the file and set extend.path")
	case extend.UseDefault != nil && useDefault && extend.Path != "":
		err = errors.New("set either extend.useDefault or extend.path")
	case depth == maxExtends:
		err = errors.New("too many files extend each other; check extend.path for a cycle")
	case extend.Path != "":
		base, err = load(locate(extend.Path, filepath.Dir(path)), depth+1, useDefault)
	case useDefault:
		base, err = Default()
	default:
		return f, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	f.inherit(base)
	return f, nil
}

// locate prefers the directory of the extending file. gitleaks uses the working directory.
func locate(path, dir string) string {
	if _, err := os.Stat(filepath.Join(dir, path)); err == nil && !filepath.IsAbs(path) {
		return filepath.Join(dir, path)
	}
	return path
}

func parseFile(text []byte) (*File, error) {
	f := new(File)
	err := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(f)
	if unknown, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		var problems []error
		for _, e := range unknown.Errors {
			line, _ := e.Position()
			problems = append(problems, fmt.Errorf("line %d: unknown key %q", line, strings.Join(e.Key(), ".")))
		}
		return nil, errors.Join(problems...)
	}
	if invalid, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := invalid.Position()
		if strings.Contains(err.Error(), "cannot decode") { // the message goes on with Go types
			err = errors.New("the value has the wrong type")
		}
		return nil, fmt.Errorf("line %d: %w", line, err)
	}
	if err != nil {
		return nil, err
	}
	if f.Allowlist != nil {
		f.Allowlists = append(f.Allowlists, *f.Allowlist)
	}
	for i := range f.Rules {
		r := &f.Rules[i]
		if r.Allowlist != nil {
			r.Allowlists = append(r.Allowlists, *r.Allowlist)
		}
		if strings.TrimSpace(r.ID) == "" {
			return nil, fmt.Errorf("rule %d has no id", i+1)
		}
		if slices.ContainsFunc(f.Rules[:i], func(earlier ruleSpec) bool { return earlier.ID == r.ID }) {
			return nil, fmt.Errorf("two rules have the id %q; rename one", r.ID)
		}
	}
	return f, nil
}

// inherit adds the rules and allowlists of base. A rule that both define is merged.
func (f *File) inherit(base *File) {
	for _, b := range base.Rules {
		i := slices.IndexFunc(f.Rules, func(r ruleSpec) bool { return r.ID == b.ID })
		switch {
		case slices.Contains(f.Extend.DisabledRules, b.ID):
		case i < 0:
			f.Rules = append(f.Rules, b)
		default:
			r := &f.Rules[i]
			r.Description, r.Regex, r.Path = cmp.Or(r.Description, b.Description), cmp.Or(r.Regex, b.Regex), cmp.Or(r.Path, b.Path)
			r.Entropy, r.SecretGroup = cmp.Or(r.Entropy, b.Entropy), cmp.Or(r.SecretGroup, b.SecretGroup)
			r.Keywords, r.Allowlists = append(r.Keywords, b.Keywords...), append(r.Allowlists, b.Allowlists...)
			r.Required, r.SkipReport = append(r.Required, b.Required...), r.SkipReport || b.SkipReport
		}
	}
	f.Allowlists = append(f.Allowlists, base.Allowlists...)
	f.Extend.DisabledRules = append(f.Extend.DisabledRules, base.Extend.DisabledRules...)
}
