package dsn

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const migrateScheme = "mysql://"

var (
	// mysqlParts splits as the driver does: the last "/" precedes the database, and the last "@"
	// before it follows the login. The driver accepts any username, but a "=" or a quote in one
	// shows that the connection string is only a part of the text.
	mysqlParts = lazyregexp.New(`(?s)^([^\s:/=,;"'{(<\[]*(?::.*)?)@([\w+-]*\([^()]*\)|(?:tcp|unix)?)/[^/?]*(?:\?([^/]*))?$`)
	// afterLabel is a line such as "dsn: USER:PASSWORD".
	afterLabel = lazyregexp.New(`^[^:]*:\s[^:]*:`)
	// withoutAddress has plain names for the user and the database, because other text has "@/"
	// too, such as the password "a:b@/#c".
	withoutAddress = lazyregexp.New(`^[\w.@-]*:\S.*@(?:tcp|unix)?/[\w-]*(?:\?\w+=[^/]*)?\n?$`)
)

func hasMySQLAddress(text string) bool {
	return strings.Contains(text, "@tcp(") || strings.Contains(text, "@unix(")
}

func splitMySQL(text string) (Parts, bool) {
	m := mysqlParts.FindStringSubmatch(strings.TrimSuffix(text, "\n"))
	if m == nil || afterLabel.MatchString(m[1]) {
		return Parts{}, false
	}
	if !strings.HasSuffix(m[2], ")") && !withoutAddress.MatchString(text) {
		return Parts{}, false
	}
	return Parts{Form: MySQL, Query: m[3], Settings: login(0, m[1], literal)}, true
}

// splitMigrateURL reads mysql://USER:PASSWORD@tcp(HOST)/DATABASE. Golang-migrate passes the text
// after the scheme to the driver, and then decodes the login like a query.
func splitMigrateURL(text string) (Parts, bool) {
	rest, hasScheme := strings.CutPrefix(text, migrateScheme)
	if !hasScheme {
		return Parts{}, false
	}
	m := mysqlParts.FindStringSubmatch(strings.TrimSuffix(rest, "\n"))
	if m == nil || !strings.HasSuffix(m[2], ")") {
		return Parts{}, false
	}
	decode := func(start int, text string) Value { return percentDecoded(start, text, "+") }
	return Parts{Form: MySQL, Prefix: migrateScheme, Query: m[3], Settings: login(len(migrateScheme), m[1], decode)}, true
}

func literal(start int, text string) Value {
	return Value{Start: start, End: start + len(text), Text: text, Exact: true}
}
