package credfile

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dsn"
)

// connection records the password of a value that is a whole connection string. The patterns miss
// one with a space or a quote, because they must guess where the string ends.
func (d *document) connection(f field) {
	if len(f.value) > maxValue || !hasLoginOrKey(f.value) || strings.ContainsFunc(f.value, isControl) {
		return
	}
	parts := dsn.Split(f.value)
	password, rule := parts.Password(), "connection-string"
	switch {
	case password.Text == "" || isStandIn(password.Text) || doubtAt(f.value, password.Text) != "":
		return
	case parts.Form == dsn.MySQL:
		rule = "database-dsn"
	case parts.Form == dsn.URL && !namesDatabase(parts.Prefix):
		return
	case parts.Form == dsn.URL && password.InLogin:
		rule = "url-password"
	case parts.Form != dsn.URL && !slices.ContainsFunc(parts.Settings, namesServer):
		return
	}
	// Escapes in the text on one side of the password leave that side's position unknown.
	before, after := f.value[:password.Start], f.value[password.End:]
	if at := strings.Index(d.text[f.start:f.end], before); at >= 0 {
		f.start += at + len(before)
	}
	if at := strings.LastIndex(d.text[f.start:f.end], after); at > 0 {
		f.end = f.start + at
	}
	d.found = append(d.found, Credential{Rule: rule, Class: DBCredential, Start: f.start, End: f.end, Value: password.Text, Split: true})
}

// isControl recognizes a line break, and binary data.
func isControl(r rune) bool { return r < ' ' && r != '\t' }

func hasLoginOrKey(value string) bool {
	return strings.Contains(value, "@") && strings.Contains(value, ":") || strings.Contains(value, "=") && containsAny(strings.ToLower(value), "password", "pwd")
}

func namesServer(s dsn.Setting) bool {
	return among(strings.ToLower(strings.ReplaceAll(s.Key, " ", "")), "server host hostaddr datasource dsn dbname initialcatalog")
}
