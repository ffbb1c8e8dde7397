package postgresql

import (
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// named matches a GRANT of named rights on a named table or sequence. Other grants may do nothing:
// PUBLIC has the rights to connect to a database, to use the schema public and to call functions
// already, "ALL TABLES" has views of extensions among them, and "GRANT ALL" passes on what it can.
var named = lazyregexp.New(`(?is)^\s*GRANT\s+(?:SELECT|INSERT|UPDATE|DELETE|TRUNCATE|REFERENCES|TRIGGER|USAGE|MAINTAIN)\b.*?\sON\s+(?:TABLE\s+|SEQUENCE\s+)?([^\s,;]+)`)

// others begin what a GRANT names besides tables and sequences.
var others = lazyregexp.New(`(?i)^(?:ALL|DATABASE|DOMAIN|FOREIGN|FUNCTION|LANGUAGE|LARGE|PARAMETER|PROCEDURE|ROUTINE|SCHEMA|TABLESPACE|TYPE)$`)

func grantsByName(statement string) bool {
	m := named.FindStringSubmatch(statement)
	return m != nil && !others.MatchString(m[1])
}

// hear notes the warning for the statement under way.
func hear(c *pgconn.PgConn, n *pgconn.Notice) {
	if n.Code == notGranted {
		c.CustomData()[notGranted] = true
	}
}

// checkGrant turns the warning into an error if a statement that has just ended did not grant what
// it names.
func checkGrant(c *pgconn.PgConn, statement string) error {
	_, warned := c.CustomData()[notGranted]
	delete(c.CustomData(), notGranted)
	if warned && grantsByName(statement) {
		return &pgconn.PgError{Code: notGranted}
	}
	return nil
}
