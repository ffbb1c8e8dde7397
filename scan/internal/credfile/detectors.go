package credfile

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"html"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// Detectors returns the detectors of this package. Those with a regular expression apply to every
// file, and the first group that is not empty is the secret.
func Detectors() []rules.Detector {
	const (
		inURL = `[^\s/?#@"'<>\\\x60]`
		// Password= in the connection strings of ADO.NET, ODBC and libpq, in a URL's query, and for
		// Redis.
		setting   = `(?i)\b(?:password|pwd) ?= ?('[^'\n]{1,200}'|\{[^}\n]{1,200}\}|&quot;[^\n;]{1,200}&quot;|(?:&amp;|[^\s;"'<>\\\x60]){1,200})`
		parameter = `(?i)password=([^\s;&"'<>\\\x60]{1,200})`
		option    = `(?i)password=([^\s,"'<>\\\x60]{1,200})`
		server    = `(?i)\b(?:server|host|hostaddr|data source|dsn|dbname|initial catalog)=[^\s;=,"][^\n"\x60]{0,300}?[; ]`

		inLiteral = `[^\x00-\x20"'\x60]`
		// label precedes a username: a scheme, GoFrame's name of the driver, or the variable whose
		// default follows.
		label = `(?:[a-z]{2,10}://|mysql:|\$\{\w{1,40}:-?)?`
		// network lists names, so that the search can begin at a literal.
		network = `(?:(?:tcp[46]?\(|unix\(|cloudsql[\w-]{0,20}\(|\()[^\s()]{0,200}\)/|(?:tcp/|/)[\w-]{0,64}(?:[\s?;,)<"'\x60]|$))`
	)
	return []rules.Detector{
		{
			ID: "url-password", Description: "Password in a URL", Check: checkURL,
			Regex: `\b[a-zA-Z][a-zA-Z0-9+._-]{1,30}://[^\s:/?#"'<>\\\x60]{0,100}:([^\s/?"'<>\\\x60]{1,300})@` + inURL + `{0,200}`,
		},
		{
			ID: "connection-string", Description: "Password in a database connection string", Check: checkConnectionString,
			Regex: server + setting +
				`|\b(?:jdbc:[a-z0-9:]{2,30}|postgres(?:ql)?:|mysql:|sqlserver:|redis:|mongodb:|clickhouse:)//[^\s"'\x60]{1,300}?[?&;]` + parameter +
				`|:6(?:379|380),[^\s"]{0,100}?` + option +
				`|` + setting + `[; ][^\n"\x60]{0,200}?\b(?:server|host|data source|dbname)=[^\s;=]`,
		},
		{
			ID: "database-dsn", Description: "Password in a MySQL, Oracle or Snowflake data source name", Check: checkDSN,
			// Each alternative needs a literal of its own, or the pattern runs at every byte.
			Regex: label + `[\w.@%$}-]{1,64}:(` + inLiteral + `{1,100})@` + network +
				`|(?:jdbc:oracle:\w{1,10}:|(?:oracledb|cx_Oracle)\.\w{1,12}\((?:dsn=)?["'])\w{1,100}/([^\s@"']{1,100})@` +
				`|["'=]\w{1,30}/([^\s@"'/]{1,100})@(?://)?[\w.-]{1,100}:152\d/` +
				`|"snowflake", "[\w.@-]{1,64}:(` + inLiteral + `{1,100})@` +
				`|["'=][\w.@-]{1,64}:(` + inLiteral + `{1,100})@[\w.-]{1,100}/[\w/]{1,100}\?warehouse=`,
		},
		{
			ID: "conclave-token", Description: "Conclave service, batch, join or pairing token", Check: checkToken,
			Regex: `\b(?:cvs|cvb|cjt|cvp)_[\w-]{38,}`,
		},
		{
			ID: "conclave-key-share", Description: "Conclave key share",
			Check: func(groups []string) (string, string, string) { return groups[0], EncryptionKey, "" },
			Regex: `(?i)\bconclave-g\d{1,10}-s\d{1,3}(?:[- ][0-9a-z]{6}){11}\b`,
		},
		{ID: "env-file", Description: "Credential in an environment file"},
		{ID: "config-file", Description: "Credential in a configuration file"},
		{ID: "source-config", Description: "Credential in a configuration file that is source code"},
		{ID: ruleLiteral, Description: "Credential in a string literal of source code"},
		{ID: ruleText, Description: "Credential in notes, a log or a table"},
		{ID: "json-file", Description: "Credential in a JSON file"},
		{ID: "yaml-file", Description: "Credential in a YAML file"},
		{ID: "xml-file", Description: "Credential in an XML file"},
		{ID: "pgpass", Description: "Password in a PostgreSQL password file"},
		{ID: "netrc", Description: "Password in a netrc file"},
		{ID: "password-table", Description: "Password in the password table of a service"},
		{ID: "secret-file", Description: "File that holds a single credential"},
		{ID: "shell-history", Description: "Credential in a command history"},
		{ID: "script", Description: "Credential in a script"},
		{ID: "crontab", Description: "Credential in a crontab"},
		{ID: "systemd-unit", Description: "Credential in a systemd unit"},
		{ID: "kubeconfig", Description: "Credential in a kubeconfig file"},
		{ID: "kubernetes-secret", Description: "Credential in a Kubernetes Secret"},
		{ID: "docker-auth", Description: "Registry password in a Docker configuration"},
		{ID: "terraform-state", Description: "Credential in a Terraform state"},
		{ID: "putty-key", Description: "PuTTY private key"},
		{ID: "pkcs12-key", Description: "PKCS #12 file with a private key"},
		{ID: "der-private-key", Description: "Private key in DER encoding"},
		{ID: "java-keystore", Description: "Java keystore with a private key"},
		{ID: "kerberos-keytab", Description: "Kerberos keytab"},
	}
}

// isStandIn also recognizes the verbs of format strings, which stand for values in source code.
func isStandIn(value string) bool {
	return isIndirect(value) || containsAny(value, "[^", "(.*", "(.+") || isVariableName(value) || isExpression(value) || len(value) < 12 && containsAny(value, "%s", "%v") || strings.HasPrefix(value, "%[")
}

// doubtAt also suppresses the domains that RFC 2606 reserves for documentation.
func doubtAt(address, value string) string {
	if containsAny(strings.ToLower(address), "example.com", "example.org", "example.net") {
		return rules.Placeholder
	}
	return doubt(value)
}

// isArgument recognizes connect(host=host, password=given), in which commas separate the settings.
func isArgument(match, value string) bool {
	name := strings.TrimRight(value, ",):")
	return (strings.Contains(match, ", ") || name != value && !strings.Contains(match, ";")) && !isQuote(value[0]) && !looksSecret(name)
}

func checkURL(groups []string) (value, class, suppressed string) {
	scheme, rest, _ := strings.Cut(groups[0], "://")
	user, _, _ := strings.Cut(rest, ":")
	value = groups[1]
	if unescaped, err := url.PathUnescape(value); err == nil {
		value = unescaped
	}
	if suppressed = doubtAt(rest, value); suppressed == "" && value == user {
		suppressed = rules.Weak
	}
	switch {
	case isStandIn(value) || strings.Contains(user, "["): // an IPv6 address, or the optional part of a syntax
		return "", "", ""
	case namesDatabase(scheme) || containsAny(scheme, "sqlserver", "clickhouse", "cockroach", "cassandra", "valkey"):
		return value, DBCredential, suppressed
	}
	return value, Password, suppressed
}

func firstGroup(groups []string) string {
	for _, g := range groups[1:] {
		if g != "" {
			return g
		}
	}
	return ""
}

func checkConnectionString(groups []string) (value, class, suppressed string) {
	value = firstGroup(groups)
	if containsAny(value, "&amp;", "&quot;") {
		value = html.UnescapeString(value)
	}
	if n := len(value); n > 2 && (among(value[:1]+value[n-1:], `'' ""`) || value[0] == '{' && value[n-1] == '}' && !isName(value[1:n-1]) && value[1] != '{') {
		value = value[1 : n-1]
	}
	if unescaped, err := url.PathUnescape(value); err == nil && strings.Contains(groups[0], "?") {
		value = unescaped
	}
	if isStandIn(value) || isArgument(groups[0], firstGroup(groups)) {
		return "", "", ""
	}
	return value, DBCredential, doubtAt(groups[0], value)
}

func checkDSN(groups []string) (value, class, suppressed string) {
	value = firstGroup(groups)
	if strings.Contains(groups[0], "://") {
		// url-password reports the others, and a URL without a password is no data source name.
		parts := dsn.Split(groups[0])
		if parts.Form != dsn.MySQL || parts.Prefix != "" && !strings.ContainsAny(value, `/?<>\`) {
			return "", "", ""
		}
		value = parts.Password().Text
	}
	if isStandIn(value) || strings.HasSuffix(value, "}") && isName(value[:len(value)-1]) { // ${env:NAME}
		return "", "", ""
	}
	return value, DBCredential, doubtAt(groups[0], value)
}

func checkToken(groups []string) (value, class, suppressed string) {
	prefix, text, _ := strings.Cut(groups[0], "_")
	body, err := base64.RawURLEncoding.DecodeString(text)
	switch {
	case err != nil:
	case prefix == "cvs":
		if len(body) == 28 && crc32.ChecksumIEEE(body[:24]) == binary.BigEndian.Uint32(body[24:]) {
			class = Token
		}
	case prefix == "cjt":
		if json.Valid(body) {
			class = Token
		}
	case len(body) >= 48 && looksRandom(text):
		class = Token
	}
	return groups[0], class, ""
}
