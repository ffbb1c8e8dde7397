package awsapi

import (
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	maxFilters     = 10
	maxFilterValue = 512
)

// filters must all match a secret.
type filters []filter

// filter matches if one of its values does, and none of those that begin with "!".
type filter struct {
	Key    string
	Values []string
}

var filterKeys = []string{"name", "description", "tag-key", "tag-value", "primary-region", "owning-service", "all"}

func (all filters) check() error {
	for _, f := range all {
		tooLong := slices.ContainsFunc(f.Values, func(v string) bool { return len(v) > maxFilterValue })
		switch {
		case !slices.Contains(filterKeys, f.Key):
			return fault.New(fault.Invalid, "the key of a filter must be one of %s", strings.Join(filterKeys, ", "))
		case len(all) > maxFilters || len(f.Values) == 0 || len(f.Values) > maxFilters || tooLong:
			return fault.New(fault.Invalid, "a request can have %d filters, each with 1 to %[1]d values of at most %d bytes", maxFilters, maxFilterValue)
		}
	}
	return nil
}

func (all filters) match(secret *conclavev1.StagedSecret) bool {
	return !slices.ContainsFunc(all, func(f filter) bool { return !f.match(secret) })
}

func (f filter) match(secret *conclavev1.StagedSecret) bool {
	matches, wanted, found := f.matcher(secret), false, false
	for _, value := range f.Values {
		if excluded, ok := strings.CutPrefix(value, "!"); !ok {
			wanted, found = true, found || matches(value)
		} else if matches(excluded) {
			return false
		}
	}
	return found || !wanted
}

func (f filter) matcher(secret *conclavev1.StagedSecret) func(value string) bool {
	keys, values := slices.Collect(maps.Keys(secret.Tags)), slices.Collect(maps.Values(secret.Tags))
	switch f.Key {
	case "name":
		return beginsOneOf(secret.Name, "/"+secret.Name)
	case "tag-key":
		return beginsOneOf(keys...)
	case "tag-value":
		return beginsOneOf(values...)
	case "description":
		return hasWordsOf(secret.Description)
	case "all":
		return hasWordsOf(strings.Join(slices.Concat(keys, values, []string{secret.Name, secret.Description}), " "))
	}
	return beginsOneOf() // no secret has a primary region or an owning service
}

func beginsOneOf(texts ...string) func(string) bool {
	return func(prefix string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.HasPrefix(text, prefix) })
	}
}

// word ends at punctuation, between letters and digits, and before an uppercase letter.
var word = lazyregexp.New(`\p{Lu}?[\p{Ll}\p{Lo}]+|\p{Lu}+|\p{N}+`)

// hasWordsOf matches a value if each of its words begins a word of the text, in any case.
func hasWordsOf(text string) func(string) bool {
	begins := beginsOneOf(append(strings.Fields(strings.ToLower(strings.Join(word.FindAllString(text, -1), " "))), strings.ToLower(text))...)
	return func(value string) bool {
		words := word.FindAllString(value, -1)
		return len(words) > 0 && !slices.ContainsFunc(words, func(w string) bool { return !begins(strings.ToLower(w)) })
	}
}

// names returns the values of the first name filter that selects anything.
func (all filters) names() []string {
	for _, f := range all {
		wanted := slices.DeleteFunc(slices.Clone(f.Values), func(v string) bool { return strings.HasPrefix(v, "!") })
		if f.Key == "name" && len(wanted) > 0 {
			return wanted
		}
	}
	return nil
}

// prefix returns what the paths of all matching secrets begin with.
func (all filters) prefix() (common string) {
	for i, name := range all.names() {
		if name = strings.TrimPrefix(name, "/"); i == 0 {
			common = name
		}
		for !strings.HasPrefix(name, common) || !utf8.ValidString(common) {
			common = common[:len(common)-1]
		}
	}
	return common
}

// spell returns the name of a secret with a leading slash if a filter asked for it that way.
func (all filters) spell(path string) string {
	if slices.ContainsFunc(all.names(), func(name string) bool { return name != "" && strings.HasPrefix("/"+path, name) }) {
		return "/" + path
	}
	return path
}
