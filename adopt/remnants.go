//go:build linux

package adopt

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// reportRemnants names the other servers and the unused secrets that keep an earlier value.
func (h *Host) reportRemnants(ctx context.Context, r *Report, secrets ...*secret) {
	var c *catalog
	for _, s := range secrets {
		if s.version == 1 {
			continue
		}
		for _, x := range s.servers() {
			if wasRehearsed := x.AwaitsRehearsal() && s.account != nil; x.Blocker != "" && x.serial != h.journal.Serial && !wasRehearsed {
				r.remains("%s: on %s, %s. Repeat `conclave adopt` there.", s.name(), x, x.Blocker)
			}
		}
		var err error
		if c == nil {
			c, err = h.catalog(ctx)
		}
		if err == nil && c.hasApp {
			err = errors.Join(h.reportPlaintext(ctx, r, c, s), h.reportUnused(ctx, r, c, s))
		}
		if !errors.Is(err, client.ErrDenied) { // a server's own identity cannot list them
			r.failed(s, err)
		}
	}
}

func (h *Host) reportPlaintext(ctx context.Context, r *Report, c *catalog, s *secret) error {
	all, err := h.describeLeftovers(ctx, c, s, func(l leftover) string {
		if n := l.Holds[s.Path]; n > 0 && n < s.version {
			return fmt.Sprintf("had version %d when it was recorded, so its program may be locked out", n)
		}
		return ""
	})
	for _, problem := range all {
		r.remains("%s: %s.", s.name(), problem)
	}
	return err
}

func (h *Host) reportUnused(ctx context.Context, r *Report, c *catalog, s *secret) error {
	versions, err := h.history(ctx, s)
	if err != nil {
		return err
	}
	for _, e := range c.entries {
		if e.location == s.location || len(e.servers()) > 0 || e.account != nil && !e.account.Same(s.account) {
			continue
		}
		if _, err := h.had(ctx, e, ""); err != nil {
			return err
		}
		for _, old := range versions {
			if old != "" && old != s.value && e.contains(old) {
				r.remains("%s has an earlier value of %s, which keeps its leak open, and no adopted file uses it. If nothing else needs it, run `conclave kv metadata purge %[1]s`.", advice.Quote(e.location.String()), s.name())
				break
			}
		}
	}
	return nil
}

// contains reports whether a secret is a value or has it in its text, also with escapes.
func (s *secret) contains(value string) bool {
	return strings.Contains(s.value, url.UserPassword("", value).String()+"@") ||
		slices.ContainsFunc(spellings(s.value, value), func(at []int) bool { return distinctive(value) || at[1]-at[0] == len(s.value) })
}

// spellings returns the spans of a value in a text, or else those that may be the value with its
// symbols escaped. Layers of escapes cannot be listed: Python's INI files have %%40 for @.
func spellings(text, value string) (spans [][]int) {
	for end := 0; value != "" && strings.Contains(text[end:], value); {
		end += strings.Index(text[end:], value) + len(value)
		spans = append(spans, []int{end - len(value), end})
	}
	isSymbol := func(r rune) bool { return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	if spans != nil || value == "" || len(value) > 256 || slices.ContainsFunc(strings.FieldsFunc(value, isSymbol), func(word string) bool { return !strings.Contains(text, word) }) {
		return spans
	}
	var pattern strings.Builder
	for _, r := range value {
		if !isSymbol(r) {
			pattern.WriteRune(r)
			continue
		}
		own := regexp.QuoteMeta(string(r))
		if r == ' ' {
			own = "[ +]"
		}
		fmt.Fprintf(&pattern, `(?:(?:[\\%%]*%%(?:25)?[[:xdigit:]]{2}){%d}|&(?:amp;)?#?\w+;|(?:\\+[ux]?[[:xdigit:]]{2,4})+|'\\''|'"'"'|\\*%s{1,2})`, utf8.RuneLen(r), own)
	}
	return regexp.MustCompile(pattern.String()).FindAllStringIndex(text, -1)
}
