package scan

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/scan/internal/credfile"
	"github.com/conclave-secrets/conclave/scan/internal/match"
	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// maxPerChunk bounds the time and memory for a file that consists of secrets.
const maxPerChunk = 10_000

const kubernetesRule = "kubernetes-secret-yaml"

// When detectors find the same secret, the one with the highest rank reports it.
const (
	rankSplit   = iota // it corrects the value of another finding, which keeps its fingerprint
	rankGeneric        // a rule that guesses, or whose match is more than the value
	rankHeuristic
	rankParser
	rankPattern // a connection string, which knows more than the setting that holds it
	rankRule
	rankKnown
)

// candidate is a match that a better one may still replace.
type candidate struct {
	rules.Match
	rank, line, column int
	value, known       string
	// exact replaces value, except in the fingerprint, which ignore files have recorded.
	exact string
	// formerValue is what an earlier release reported instead of value.
	formerValue string
	aliases     []alias
	accounts    []codec.Account
}

// detect reports the secrets that begin in the part of a chunk that the next one does not repeat.
func (j *job) detect(src *source, c chunk) {
	var all []*candidate
	for _, m := range j.rules.Find(src.Place, c.text, j.options.DecodeDepth) {
		all = append(all, j.fromRule(src, m))
	}
	if !j.options.RulesOnly {
		for _, found := range credfile.Parse(cmp.Or(src.format, src.Path), c.text) {
			m := rules.Match{Rule: j.rules.Rule(found.Rule), Start: found.Start, Span: match.Span{Start: found.Start, End: found.End}, Secret: []byte(found.Value), Class: found.Class, Suppressed: found.Suppressed}
			if m.Rule == nil {
				continue
			}
			j.rules.Screen(&m, src.Place, c.text)
			rank := rankParser
			if found.Heuristic {
				rank = rankHeuristic
			} else if found.Split {
				rank = rankSplit
			}
			all = append(all, &candidate{Match: m, rank: rank, value: found.Value})
		}
	}
	j.known.each(c.text, func(k *Known, at match.Span) {
		m := rules.Match{Rule: &rules.Rule{ID: RuleKnown, Description: "Value of a stored secret", Own: true}, Start: at.Start, Span: at}
		all = append(all, &candidate{Match: m, rank: rankKnown, value: string(k.Value), known: k.Name})
	})
	all = slices.DeleteFunc(all, func(m *candidate) bool { return m.Start >= c.own })
	if all = j.suppress(src, c.text, all); len(all) == 0 {
		return
	}
	slices.SortFunc(all, func(a, b *candidate) int { return cmp.Or(a.Start-b.Start, cmp.Compare(a.Rule.ID, b.Rule.ID)) })
	if len(all) > maxPerChunk {
		all = all[:maxPerChunk]
		j.gap(src.Path, fmt.Sprintf("the file has more than %d matches, and only the first are listed", maxPerChunk))
	}
	at, done := c.position, 0
	for _, m := range all {
		at, done = at.after(c.text[done:m.Start]), m.Start
		m.line, m.column = at.line, at.column
		if !m.Rule.Own {
			m.aliases = []alias{{m.Rule.ID, m.line, NewValue(m.Secret)}}
		}
	}
	all = best(all)
	setExact(src, c.whole, all)
	setAccounts(c.text, all)
	j.report(src, all)
}

// position is a place in a file. Both numbers count from 1.
type position struct{ line, column int }

func (p position) after(text []byte) position {
	if i := bytes.LastIndexByte(text, '\n'); i >= 0 {
		p, text = position{p.line + bytes.Count(text, []byte("\n")), 1}, text[i+1:]
	}
	p.column += utf8.RuneCount(text)
	return p
}

func (j *job) fromRule(src *source, m rules.Match) *candidate {
	c := &candidate{Match: m, rank: rankRule, value: string(m.Secret)}
	if m.Rule.Own {
		c.rank = rankPattern
		if m.Decoded { // it has undone the escapes of a URL, which the check of the first layer does better
			c.rank = rankParser
		}
		// Ignore files of 0.7.0 have the fingerprint of what follows the last colon.
		if i := strings.LastIndexByte(c.value, ':'); i >= 0 && m.Rule.ID == "database-dsn" {
			c.formerValue = c.value[i+1:]
		}
		return c
	}
	c.value, c.Class = ValueOf(m.Rule.ID, src.Path, c.value)
	if id := m.Rule.ID; id == kubernetesRule || strings.Contains(strings.ToLower(id), "generic") {
		c.rank = rankGeneric
	}
	return c
}

// ValueOf reduces the secret that a rule of gitleaks or another scanner found in a file to the
// value that a store would hold, and returns its class.
func ValueOf(rule, path, secret string) (value, class string) {
	switch rule {
	case "private-key":
		return credfile.PrivateKey(path, secret)
	case "curl-auth-user":
		_, password, _ := strings.Cut(secret, ":")
		secret = strings.Trim(cmp.Or(password, secret), `"'`)
	case "hashicorp-tf-password":
		secret = strings.Trim(secret, `"`)
	}
	return secret, ClassOf(rule)
}

// best drops the candidates that a better one repeats.
func best(all []*candidate) (kept []*candidate) {
	slices.SortStableFunc(all, func(a, b *candidate) int { return a.Span.Start - b.Span.Start })
	dropped := make([]bool, len(all))
	for i, a := range all {
		for k := i + 1; k < len(all) && all[k].Span.Start < a.End && !dropped[i]; k++ {
			switch b := all[k]; {
			case dropped[k]:
			case a.repeats(b):
				dropped[k] = true
				a.absorb(b)
			case b.repeats(a):
				dropped[i] = true
				b.absorb(a)
			}
		}
	}
	for i, c := range all {
		if !dropped[i] {
			kept = append(kept, c)
		}
	}
	return kept
}

// repeats reports whether c makes an overlapping candidate redundant.
func (c *candidate) repeats(other *candidate) bool {
	related := strings.Contains(c.value, other.value) || strings.Contains(other.value, c.value)
	switch {
	case c.Rule.ID == kubernetesRule && other.Rule.ID == kubernetesRule && c.Decoded != other.Decoded:
		return other.Decoded // the rule looks for base64, and matches again if the decoded value resembles that
	case c.rank == other.rank:
		return c.value == other.value && c.known == other.known && (c.Rule.ID == other.Rule.ID || c.Rule.Own)
	case other.rank == rankSplit:
		return true
	case c.value == other.value && max(c.rank, other.rank) == rankHeuristic:
		return c.rank == rankGeneric // the finding keeps the rule by which baselines and clusters know it
	case c.rank < other.rank:
		return false
	case c.rank == rankKnown:
		return related
	case c.Rule.Own:
		// One encoded text can hold several secrets.
		return related || !other.Decoded || c.Rule == other.Rule
	}
	return strings.Contains(c.value, other.value) || other.Rule.Own && (related || !other.Decoded)
}

func (c *candidate) absorb(other *candidate) {
	c.aliases, c.Class = append(c.aliases, other.aliases...), cmp.Or(c.Class, other.Class)
	if c.Rule.Own && c.rank != rankKnown {
		c.exact = cmp.Or(c.exact, other.exact)
		if other.rank == rankSplit && !strings.Contains(c.value, other.value) {
			c.exact = other.value
		}
	}
	c.CommitAllowed = c.CommitAllowed || other.CommitAllowed
}

// detectWhole reports a file that is a secret by its name or its format. It returns whether the
// file is a key. The head is the whole file if that is small.
func (j *job) detectWhole(src *source, head []byte) (isKey bool) {
	var all []*candidate
	for _, m := range j.rules.FindPath(src.Place) {
		if m.Suppressed != "" {
			j.countSuppressed(m.Suppressed)
			continue
		}
		m.Class = ClassOf(m.Rule.ID)
		all = append(all, &candidate{Match: m, aliases: []alias{{rule: m.Rule.ID}}})
	}
	id, class := credfile.ParseKeyFile(src.Path, head)
	if m := (rules.Match{Rule: j.rules.Rule(id), Class: class}); m.Rule != nil {
		if j.rules.Screen(&m, src.Place, nil); m.Suppressed != "" {
			j.countSuppressed(m.Suppressed)
			j.report(src, all)
			return false
		}
		if isKey = true; len(all) == 0 {
			all = append(all, &candidate{Match: m})
		}
		all[0].value = string(head)
	}
	j.report(src, all)
	return isKey
}

func (j *job) report(src *source, all []*candidate) {
	for _, c := range all {
		f := Finding{
			Rule: c.Rule.ID, Class: cmp.Or(c.Class, credfile.Password), Path: src.Path, Line: c.line, Column: c.column,
			Commit: src.Commit, Layer: src.layer, Modified: src.modified, Known: c.known, Accounts: c.accounts, Value: NewValue([]byte(c.value)),
			description: c.Rule.Description, aliases: c.aliases, order: src.order, commitAllowed: c.CommitAllowed,
		}
		if c.formerValue != "" {
			f.aliases = append(f.aliases, alias{f.Rule, f.Line, NewValue([]byte(c.formerValue))})
		}
		if c.exact != "" {
			f.aliases, f.Value = append(f.aliases, alias{f.Rule, f.Line, f.Value}), NewValue([]byte(c.exact))
		}
		if src.fingerprints && c.known == "" {
			f.Fingerprint = fingerprint(f.Rule, f.Path, c.value)
		}
		if src.access != nil {
			a := src.access()
			f.Owner, f.Mode, f.WorldReadable = a.owner, a.mode, a.worldReadable
		}
		j.record(f)
	}
}
