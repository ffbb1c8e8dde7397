package database

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxTemplate bounds templates of names, and maxUsername what they make.
const maxTemplate, maxUsername = 1024, 1024

// subjectOfName is what templates of names speak of.
type subjectOfName struct{ DisplayName, RoleName string }

var alphanumeric = password.Rules{Charsets: []password.Charset{{Characters: "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"}}}

// functions are those of Vault's templates.
func functions(now time.Time) template.FuncMap {
	return template.FuncMap{
		"random": func(n int) (string, error) {
			if n < 1 || n > maxUsername {
				return "", errors.New("random takes a length from 1")
			}
			rules := alphanumeric
			rules.Length = n
			return rules.Generate()
		},
		"truncate": func(n int, s string) (string, error) {
			if n < 1 {
				return "", errors.New("truncate takes a length from 1")
			}
			return truncate(s, n), nil
		},
		"truncate_sha256": func(n int, s string) (string, error) {
			if n < 9 {
				return "", errors.New("truncate_sha256 takes a length from 9")
			}
			if len(s) <= n {
				return s, nil
			}
			kept := truncate(s, n-8)
			return kept + hash(s[len(kept):])[:8], nil
		},
		"uppercase":        strings.ToUpper,
		"lowercase":        strings.ToLower,
		"replace":          func(old, with, s string) (string, error) { return fit(strings.ReplaceAll(s, old, with)) },
		"sha256":           hash,
		"base64":           func(s string) (string, error) { return fit(base64.StdEncoding.EncodeToString([]byte(s))) },
		"unix_time":        func() string { return strconv.FormatInt(now.Unix(), 10) },
		"unix_time_millis": func() string { return strconv.FormatInt(now.UnixMilli(), 10) },
		"timestamp":        func(layout string) (string, error) { return fit(now.UTC().Format(layout)) },
		"uuid":             uuid.NewString,
		"printf":           printf,
		"print":            func(values ...any) (string, error) { return fit(fmt.Sprint(values...)) },
		"println":          unfit, "html": unfit, "js": unfit, "urlquery": unfit, // of the package, without a limit
	}
}

func hash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}

// truncate cuts text to so many bytes, and no character in two.
func truncate(s string, n int) string {
	for len(s) > n {
		_, size := utf8.DecodeLastRuneInString(s)
		s = s[:len(s)-size]
	}
	return s
}

// wide matches what would have printf write more than any name has.
var wide = regexp.MustCompile(`%[^%a-zA-Z]*(\d{4}|\*)`)

func printf(format string, values ...any) (string, error) {
	if wide.MatchString(format) {
		return "", errors.New("printf writes up to 999 characters for a value")
	}
	return fit(fmt.Sprintf(format, values...))
}

// fit bounds what a function makes. Each could get what another one has made longer, until the
// leader has no memory left.
func fit(s string) (string, error) {
	if len(s) > maxUsername {
		return "", errors.New("too long")
	}
	return s, nil
}

func unfit(...any) (string, error) { return "", errors.New("this is not for names") }

// parseTemplate refuses what loops, or calls itself: templates are written by tenants, and run on
// the leader.
func parseTemplate(text string, now time.Time) (*template.Template, error) {
	if len(text) > maxTemplate {
		return nil, fault.New(fault.Invalid, "username_template must not exceed %d bytes", maxTemplate)
	}
	t, err := template.New("username_template").Funcs(functions(now)).Parse(text)
	if err != nil {
		return nil, fault.New(fault.Invalid, "cannot parse username_template; a valid example is {{printf \"v-%%s-%%s\" (.RoleName | truncate 8) (random 20)}}")
	}
	if len(t.Templates()) > 1 || t.Tree == nil || !plain(t.Root) {
		return nil, fault.New(fault.Invalid, "username_template may contain values, functions and if, but no loops or nested templates")
	}
	return t, nil
}

func plain(l *parse.ListNode) bool {
	return l == nil || !slices.ContainsFunc(l.Nodes, func(n parse.Node) bool {
		switch n := n.(type) {
		case *parse.TextNode, *parse.ActionNode, *parse.CommentNode:
			return false
		case *parse.IfNode:
			return !plain(n.List) || !plain(n.ElseList)
		}
		return true
	})
}

// limited fails when a template writes more than any name has.
type limited struct{ strings.Builder }

func (l *limited) Write(b []byte) (int, error) {
	if l.Len()+len(b) > maxUsername {
		return 0, errors.New("too long")
	}
	return l.Builder.Write(b)
}

// username makes the name of an account. The database would cut one that is too long, and take two
// accounts for one.
func username(text string, of subjectOfName, most int, now time.Time) (string, error) {
	t, err := parseTemplate(text, now)
	if err != nil {
		return "", err
	}
	var out limited
	if err := t.Execute(&out, of); err != nil {
		return "", fault.New(fault.Invalid, "cannot execute username_template: it may use .RoleName and .DisplayName, and must generate at most %d bytes", most)
	}
	name := out.String()
	if name == "" || most > 0 && len(name) > most {
		return "", fault.New(fault.Invalid, "username_template generates a name of %d bytes, and the database allows 1 to %d; shorten it with '| truncate %d'", len(name), most, most)
	}
	if !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return "", fault.New(fault.Invalid, "username_template generates a name with control characters or invalid UTF-8")
	}
	return name, nil
}

var hyphens = regexp.MustCompile(`--+`)

// username makes the name of a new account. Names of the default template can stand anywhere in a
// statement, whatever the names of the caller and the role are.
func (t *target) username(of subjectOfName, now time.Time) (string, error) {
	name, err := username(t.template(), of, t.kind.MaxName, now)
	if t.Config.UsernameTemplate != "" {
		return name, err
	}
	return strings.Map(func(r rune) rune {
		if statement.PlainRune("name", r) {
			return r
		}
		return '_'
	}, hyphens.ReplaceAllString(name, "-")), err
}

func checkTemplate(text string) error {
	if text == "" {
		return nil
	}
	_, err := username(text, subjectOfName{"token", "role"}, 0, time.Unix(0, 0))
	return err
}

// checkUserNames refuses templates that make the same name again, which somebody could have
// already.
func checkUserNames(text string) error {
	if err := checkTemplate(text); err != nil || text == "" {
		return err
	}
	of := subjectOfName{"token", "role"}
	one, _ := username(text, of, 0, time.Unix(0, 0))
	if other, _ := username(text, of, 0, time.Unix(1<<32, 0)); one == other {
		return fault.New(fault.Invalid, "username_template generates the same name every time; add {{random 20}} to it")
	}
	return nil
}

// unknown are accounts that look like those that the connection gives out and that it does not look
// after: after a restore, say. What all names begin with tells.
func (t *target) unknown(all []string, known map[string]bool) (found []string) {
	text := t.template()
	a, errA := username(text, subjectOfName{"a", "a"}, 0, time.Unix(0, 0))
	b, errB := username(text, subjectOfName{"b", "b"}, 0, time.Unix(1<<32, 0))
	if errA != nil || errB != nil {
		return nil
	}
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	if n < 2 {
		return nil
	}
	for _, name := range all {
		if strings.HasPrefix(name, a[:n]) && !known[name] {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return found
}

func (t *target) template() string {
	if t.Config.UsernameTemplate != "" {
		return t.Config.UsernameTemplate
	}
	return t.kind.UserName
}
