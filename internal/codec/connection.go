package codec

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// connection is what a URL or a connection string says. The password's span is within that string.
type connection struct {
	Account
	password setting
	quotings []string
}

var (
	urlParts    = lazyregexp.New(`^([A-Za-z][\w+.:-]*://)([^/?#\s]*)([^?#\s]*)(\?[^#\s]*)?(#\S*)?\n?$`)
	goMySQL     = lazyregexp.New(`(?s)^([\w.-]+):(.*)@(?:tcp|unix)\(([^()]*)\)/([^/?]*)(\?[^/]*)?$`)
	pairsPrefix = lazyregexp.New(`^(?:jdbc:sqlserver://[^;]*;|pgsql:|mysql:)?`)
	isPairKey   = matching(`^\w[\w .-]*$`)
)

func connectionOf(text string) connection {
	if !strings.Contains(text, "://") && !strings.ContainsAny(text, "=@") {
		return connection{}
	}
	if m := urlParts.FindStringSubmatch(text); m != nil && m[1] != "jdbc:sqlserver://" {
		return urlConnection(m[1], m[2], m[3], m[4])
	}
	if m := goMySQL.FindStringSubmatch(text); m != nil {
		start := len(m[1]) + 1
		query, _ := url.ParseQuery(strings.TrimPrefix(m[5], "?"))
		account := Account{Kind: mySQL, User: m[1], Host: m[3], Database: m[4], TLS: query.Get("tls")}
		return connection{account, setting{start, start + len(m[2]), m[2], true}, []string{"text"}}
	}
	if c, ok := libpqConnection(text); ok {
		return c
	}
	return semicolonConnection(text)
}

func (c *connection) set(key string, v setting, quotings ...string) {
	if key = normalize(key); among(key, "password pwd accountkey sharedaccesskey") {
		c.password, c.quotings = v, quotings
		return
	}
	if key == "driver" {
		c.Kind = kindOf(v.value)
	}
	for _, p := range c.parts() {
		if among(key, p.keys) {
			*p.value = v.value
		}
	}
}

// percentDecoded is not exact if the text has one of the characters that readers disagree on.
func percentDecoded(start int, text, ambiguous string) setting {
	value, err := url.PathUnescape(text)
	return setting{start, start + len(text), cmp.Or(value, text), err == nil && !strings.ContainsAny(text, ambiguous)}
}

func urlConnection(scheme, authority, directory, query string) (c connection) {
	at := strings.LastIndex(authority, "@")
	c.Kind, c.Host = kindOf(scheme), percentDecoded(0, authority[at+1:], "").value
	c.Account = c.Split() // so that a port in the query takes precedence
	c.Database = percentDecoded(0, strings.TrimPrefix(directory, "/"), "").value
	if at >= 0 {
		user, password, _ := strings.Cut(authority[:at], ":")
		c.User = percentDecoded(0, user, "").value
		c.set("password", percentDecoded(len(scheme)+at-len(password), password, `@\`),
			"url-password", "url-password-lower", "url-password-marks", "url-password-base64", "url-password-least")
	}
	at = len(scheme) + len(authority) + len(directory) + 1
	for pair := range strings.SplitSeq(strings.TrimPrefix(query, "?"), "&") {
		if key, value, found := strings.Cut(pair, "="); found {
			c.set(key, percentDecoded(at+len(key)+1, value, "+;="), "url-password", "url-password-lower", "url-query-least")
		}
		at += len(pair) + 1
	}
	if strings.HasPrefix(scheme, "jdbc:") && c.Kind == mySQL {
		c.TLS = cmp.Or(jdbcTLS(scheme, query), c.TLS)
	}
	if c.IsDatabase() {
		c.TLS = withDriverTLS(c.Account, query)
	}
	return c
}

// withDriverTLS returns the TLS mode of an account, after the settings that only some drivers have.
func withDriverTLS(a Account, query string) string {
	settings, _ := url.ParseQuery(dropSeparators(strings.ToLower(strings.TrimPrefix(query, "?"))))
	on := func(key string) bool { return among(settings.Get(key), "true yes on 1") }
	switch {
	case among(strings.ToLower(a.TLS), "disable disabled false"):
		return a.TLS
	case on("sslverifyidentity"), on("sslcheckhostname"), settings.Get("sslaccept") == "strict":
		return "verify-full"
	case a.TLS != "":
		return a.TLS
	case on("sslverifycert"):
		return "verify-ca"
	case a.Kind == mySQL && (settings.Has("sslca") || settings.Has("sslaccept")):
		return "require"
	}
	return ""
}

// jdbcTLS translates the settings that preceded sslMode. With useSSL=true alone, MySQL's driver
// verifies nothing, and MariaDB's verifies everything.
func jdbcTLS(scheme, query string) string {
	settings, _ := url.ParseQuery(strings.ToLower(strings.TrimPrefix(query, "?")))
	on := func(key string) bool { return among(settings.Get(key), "true yes") }
	switch {
	case settings.Has("sslmode") || !on("usessl"):
		return settings.Get("sslmode")
	case on("trustservercertificate"):
		return "required"
	case on("verifyservercertificate") || on("disablesslhostnameverification"):
		return "verify_ca"
	case strings.Contains(scheme, "mariadb") || settings.Has("serversslcert"):
		return "verify_identity"
	case on("requiressl"):
		return "required"
	}
	return "preferred"
}

// libpqConnection reads "host=db password='a b'". One pair is not enough to tell the dialect.
func libpqConnection(text string) (c connection, ok bool) {
	const space = " \t\r\n"
	c.Kind = postgreSQL
	pairs := 0
	for i := skip(text, 0, space); i < len(text); i = skip(text, i, space) {
		key := text[i:skip(text, i, "abcdefghijklmnopqrstuvwxyz_TZ")] // also TimeZone
		if i = skip(text, i+len(key), space); key == "" || byteAt(text, i) != '=' {
			return c, false
		}
		start := skip(text, i+1, space)
		if pairs++; byteAt(text, start) == '\'' {
			if i = untilUnescaped(text, start+1, "'") + 1; i > len(text) {
				return c, false
			}
			c.set(key, setting{start, i, dropBackslashes(text[start+1 : i-1]), true}, "libpq-single")
			continue
		}
		if i = untilUnescaped(text, start, space); pairs == 1 && strings.Contains(text[start:i], ";") {
			return c, false
		}
		c.set(key, setting{start, i, dropBackslashes(text[start:i]), true}, "libpq-plain")
	}
	return c, pairs > 1
}

// semicolonConnection reads "Server=db;Password=..." of ADO.NET, ODBC, JDBC and PDO.
func semicolonConnection(text string) (c connection) {
	prefix := pairsPrefix.FindStringSubmatch(text)[0]
	lower, plain, quotes := ";"+strings.ToLower(strings.ReplaceAll(text, " ", "")), "ado-plain", `"'`
	switch {
	case strings.HasSuffix(prefix, ":"):
		c.Kind, plain, quotes = kindOf(prefix), "pdo", ""
	case prefix != "" || strings.Contains(lower, ";driver=") || strings.Contains(lower, ";dsn="):
		plain, quotes = "odbc-plain", "{"
	case strings.Contains(lower, ";host=") && strings.Contains(lower, ";username=") && !strings.Contains(lower, ";port=3306") && strings.Contains(lower, ";database="): // Npgsql
		c.Kind = postgreSQL
	}
	pairs := 0
	for i := len(prefix); i < len(text); i = skip(text, i, "; \n") {
		key := text[i:until(text, i, "=")]
		if i += len(key); i == len(text) || !isPairKey(key) {
			return connection{}
		}
		start := skip(text, i+1, " ")
		first := byteAt(text, start)
		if pairs++; strings.IndexByte(quotes, first) < 0 {
			i = until(text, start, ";")
			value := strings.TrimRight(text[start:i], " \n")
			c.set(key, setting{start, start + len(value), value, nestedStyles[plain].holds(value)}, plain)
			continue
		}
		quoting := "ado-" + quoteName(first)
		if first == '{' {
			quoting = "odbc-braces"
		}
		q := nestedStyles[quoting].close
		if i = untilUndoubled(text, start+1, q) + 1; i > len(text) || skip(text, i, " \n") != until(text, i, ";") {
			return connection{}
		}
		c.set(key, setting{start, i, strings.ReplaceAll(text[start+1:i-1], q+q, q), true}, quoting)
	}
	if pairs < 2 && prefix == "" {
		return connection{}
	}
	return c
}
