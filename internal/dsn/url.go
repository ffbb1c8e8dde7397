package dsn

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	urlParts = lazyregexp.New(`^([A-Za-z][\w+.:-]*://)([^/?#\s]*)([^?#\s]*)(\?\S*)?(?:#\S*)?\n?$`)
	// libpqURL is urlParts for a password with "?" or "#", which libpq and pgx accept. Digits
	// before that character are a port.
	libpqURL = lazyregexp.New(`^(postgres(?:ql)?://)([^/?#:@\[\s]*:(?:\d*[^\d/?#@\s][^/?#@\s]*)?[?#][^/@\s]*@[^/?#\s]*)([^?#\s]*)(\?\S*)?(?:#\S*)?\n?$`)
)

func splitURL(text string) (Parts, bool) {
	m := urlParts.FindStringSubmatch(text)
	if m == nil || m[1] == "jdbc:sqlserver://" {
		return Parts{}, false
	}
	if lenient := libpqURL.FindStringSubmatch(text); lenient != nil {
		m = lenient
	}
	scheme, authority, path, query := m[1], m[2], m[3], strings.TrimPrefix(m[4], "?")
	at := strings.LastIndexByte(authority, '@')
	if !strings.Contains(authority[:max(at, 0)], ":") && hasMySQLAddress(text) { // a password that begins with "//"
		return Parts{}, false
	}
	p := Parts{Form: URL, Prefix: scheme, Address: unescape(authority[at+1:]), Database: unescape(strings.TrimPrefix(path, "/"))}
	p.Query, _, _ = strings.Cut(query, "#")
	if at >= 0 {
		p.Settings = login(len(scheme), authority[:at], func(start int, text string) Value { return percentDecoded(start, text, `@\?#`) })
	}
	at = len(scheme) + len(authority) + len(path) + 1
	for pair := range strings.SplitSeq(query, "&") {
		if key, value, found := strings.Cut(pair, "="); found {
			s := Setting{Key: key}
			if !s.isPassword() { // libpq has no fragments
				value, _, _ = strings.Cut(value, "#")
			}
			s.Value = percentDecoded(at+len(key)+1, value, "+;=#")
			p.Settings = append(p.Settings, s)
		}
		at += len(pair) + 1
	}
	return p, true
}

// login splits USER:PASSWORD, which begins at start.
func login(start int, text string, decode func(start int, text string) Value) []Setting {
	user, password, hasPassword := strings.Cut(text, ":")
	all := []Setting{{"user", decode(start, user), true}}
	if hasPassword {
		all = append(all, Setting{"password", decode(start+len(user)+1, password), true})
	}
	return all
}

// percentDecoded is not exact if the text has one of the characters that programs disagree on.
func percentDecoded(start int, text, ambiguous string) Value {
	decoded, err := url.PathUnescape(text)
	return Value{Start: start, End: start + len(text), Text: cmp.Or(decoded, text), Exact: err == nil && !strings.ContainsAny(text, ambiguous)}
}

func unescape(text string) string { return percentDecoded(0, text, "").Text }
