package class

import (
	"bytes"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

const (
	// scheme has room for jdbc:mysql and for SQLAlchemy's oracle+cx_oracle.
	scheme   = `^(jdbc:)?[a-zA-Z][a-zA-Z0-9+._-]*://`
	userInfo = `[^\s:@/?#]*:([^\s:@/?#%]|%[0-9a-fA-F]{2})+@`
	// socket and secret are parameters of a URL.
	socket = `(host|unix_socket|unix_sock|socket|cloudSqlInstance)=[^\s&]`
	secret = `(?i:password)=[^\s&]`
)

// forms are the ways in which drivers write a connection string. Each must name a server and a
// password.
var forms = []lazyregexp.Regexp{
	// postgres://app:password@db:5432/orders, redis://:password@cache,
	// mongodb://app:password@a:27017,b:27017/?tls=true
	lazyregexp.New(scheme + userInfo + `[^\s@/?#]+([/?#]\S*)?$`),
	// postgres://app:password@/orders?host=/cloudsql/project:region:db
	lazyregexp.New(scheme + userInfo + `/\S*[?&]` + socket + `\S*$`),
	// postgres://db/orders?user=app&password=..., postgres:///orders?host=db&password=...
	lazyregexp.New(scheme + `([^\s/?#]\S*[?&]` + secret + `|/\S*[?&](` + socket + `\S*&` + secret + `|` + secret + `\S*&` + socket + `))\S*$`),
	// mssql+pyodbc:///?odbc_connect=SERVER%3Ddb%3BPWD%3D...
	lazyregexp.New(scheme + `/\?odbc_connect=\S*(?i:(pwd|password)%3D)\S+$`),
	// app/password@db:1521/orders, jdbc:oracle:thin:app/password@//db/orders,
	// app/password@(DESCRIPTION=...)
	lazyregexp.New(`^(jdbc:oracle:\w+:)?[^\s:@/]+/("[^"\n]+"|[^\s@"/][^\s@"]*)@(\(.+\)|[^\s@]+)$`),
	// cache:6380,password=...,ssl=True
	lazyregexp.New(`^[\w.:\[\]-]+(,.*)?, *(?i:password)=[^\s,].*$`),
	// app:password@/orders, which is on the same machine
	lazyregexp.New(`^[^\s:@/]+:(/?[^/\n])+/?@(tcp)?/[^/\s]*$`),
	// jdbc:postgresql://db/orders?user=app&password=..., jdbc:sqlserver://db;user=app;password=...
	lazyregexp.New(`^jdbc:[a-z0-9:]+//[^\s/?;]+\S*[?&;](?i:password)=[^&;]+`),
	// app:password@tcp(db:3306)/orders
	lazyregexp.New(`^[^\s:@/]+:.+@[a-z0-9-]*\([^()]+\)/[^/]*$`),
	// host=db user=app password=..., Server=db;User Id=app;Password=...
	lazyregexp.New(`(?is)^(.*[\s;])?(host|hostaddr|server|data source|addr|address)\s*=\s*[^\s;].*[\s;](password|pwd)\s*=\s*[^\s;]`),
	lazyregexp.New(`(?is)^(.*[\s;])?(password|pwd)\s*=\s*[^\s;].*[\s;](host|hostaddr|server|data source|addr|address)\s*=\s*[^\s;]`),
}

const maxConnectionString = 8 << 10

// stringFields are where an object has a connection string.
var stringFields = []string{"connection_string", "url"}

// Trim returns a value as it is stored: a connection string loses the line end that editors add,
// which drivers would take for a part of it.
func Trim(c conclavev1.Class, v Value) []byte {
	if c != conclavev1.Class_CLASS_DB_CREDENTIAL {
		return v.Data
	}
	if !v.Object {
		return bytes.TrimRight(v.Data, "\r\n")
	}
	names := stringFields
	if !v.plain().Object {
		names = []string{content.Field}
	}
	for _, name := range names {
		text, _ := v.text(name)
		if line := bytes.TrimRight(text, "\r\n"); len(line) < len(text) {
			v, _ = v.with(map[string]string{name: string(line)}) // texts always encode
		}
		if v.has(name) {
			break
		}
	}
	return v.Data
}

func dbCredential(v Value) (int64, error) {
	if !v.Object {
		return 0, connectionString(v.Data)
	}
	for _, name := range stringFields {
		if v.has(name) {
			text, _ := v.text(name)
			return 0, connectionString(text)
		}
	}
	for _, names := range [][]string{{"host"}, {"username", "user"}, {"password"}} {
		if _, ok := v.word(names...); !ok {
			return 0, errDatabase
		}
	}
	if v.has("port") && !isPort(object.Get(v.Data, "port")) {
		return 0, invalid("the port of a db-credential must be a number from 1 to 65535")
	}
	return 0, nil
}

var errDatabase = invalid("a db-credential must be a connection string, or a JSON object with strings in the fields host, username and password, or in connection_string")

func connectionString(s []byte) error {
	if len(s) <= maxConnectionString {
		for _, form := range forms {
			if form.Match(s) {
				return nil
			}
		}
	}
	return invalid("a connection string must be a single line with a server and a password, like postgres://USER:PASSWORD@HOST/DATABASE; " +
		"in a URL, percent-encode spaces and the characters : / ? # @ %% in the password")
}

// isPort takes a JSON number or a string with one.
func isPort(value []byte) bool {
	if text, ok := object.Text(value); ok {
		value = text
	}
	port, err := strconv.ParseUint(string(value), 10, 16)
	return err == nil && port > 0
}
