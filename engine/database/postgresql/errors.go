package postgresql

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Codes of errors that are handled, from appendix A of PostgreSQL's manual.
const (
	divisionByZero  = "22012"
	wrongPassword   = "28P01"
	noLogin         = "28000"
	noRight         = "42501"
	alreadyThere    = "42710"
	notThere        = "42704"
	stillNeeded     = "2BP01"
	statementTooOld = "57014"
	circularGrant   = "0LP01"
	lockTimedOut    = "55P03"
	readOnly        = "25006"
	protocolError   = "08P01"
	internalError   = "XX000"
	notGranted      = "01007" // a warning
)

// causes says what operators can do about an error of the server.
var causes = map[string]string{
	wrongPassword: "the server rejected the username or password of the connection",
	noLogin:       "the server does not allow the account of the connection to log in from this host; check pg_hba.conf and the TLS settings",
	"3D000":       "the database in connection_url does not exist",
	noRight:       "the account of the connection lacks a privilege; it needs CREATEROLE, the privileges that it grants WITH GRANT OPTION, and membership in reassign_owned_to",
	stillNeeded:   "the account still has privileges or objects; add DROP OWNED BY to revocation_statements, or use the default statements",
	"42601":       "syntax error",
	"42P01":       "the statement names a table that does not exist",
	"3F000":       "the statement names a schema that does not exist",
	"42883":       "the statement names a function that does not exist",
	notThere:      "the statement names a role or another object that does not exist",
	alreadyThere:  "the statement creates an object that already exists",
	notGranted:    "the statement did not grant all privileges that it names; the account of the connection needs them WITH GRANT OPTION",
	readOnly:      "the server is read-only; add target_session_attrs=read-write to connection_url",
}

// transient are errors that need no operator.
var transient = map[string]string{
	"53300":      "the server has too many connections",
	"57P03":      "the server is starting or stopping",
	"57P01":      "the server closed the session",
	lockTimedOut: "another session holds a required lock",
	"40P01":      "another session holds a required lock",
	"40001":      "another session changed the same object concurrently",
}

func code(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// declined reports whether a working server rejected a statement, and so rolled its transaction
// back. Classes 08, 53, 57 and 58 are failures of the connection or the server, and timeouts.
func declined(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	if _, login := errors.AsType[*pgconn.ConnectError](err); !ok || login {
		return false
	}
	return e.Code != readOnly && e.SeverityUnlocalized != "FATAL" && e.SeverityUnlocalized != "PANIC" &&
		!slices.ContainsFunc([]string{"08", "53", "57", "58"}, func(class string) bool { return strings.HasPrefix(e.Code, class) })
}

// collided reports whether a transaction failed only because of a concurrent one.
func collided(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (e.Code == lockTimedOut || e.Code == "40P01" || e.Code == "40001" ||
		e.Code == internalError && strings.HasPrefix(e.Message, "tuple concurrently")) // never translated
}

// loginRejected reports whether the server or a pooler rejected a username or password. PgBouncer
// has one code for all its errors.
func loginRejected(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (e.Code == wrongPassword || e.Code == noLogin ||
		e.Code == protocolError && (strings.Contains(e.Message, "authentication failed") || strings.Contains(e.Message, "no such user")))
}

// hostRejected reports whether pg_hba.conf rejected a login. NOLOGIN has the same code.
func hostRejected(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == noLogin && e.Routine == "ClientAuthentication"
}

// explain turns an error into one that says what to do. The server's own message can contain parts
// of the statement, so it is dropped. What names the statement, if there is one.
func explain(err error, what string) error {
	if err == nil || engine.IsRejected(err) {
		return err
	}
	if f, ok := errors.AsType[*fault.Error](err); ok {
		return f
	}
	c := code(err)
	if c == "" {
		return unreachable(err)
	}
	kind, msg := fault.Precondition, cmp.Or(causes[c], "the server returned SQLSTATE "+c+"; see its log")
	switch {
	case loginRejected(err):
		kind, msg = fault.Unauthenticated, cmp.Or(causes[c], causes[wrongPassword])
	case transient[c] != "" || collided(err):
		kind, msg = fault.Unavailable, cmp.Or(transient[c], transient["40001"])+"; try again"
	case c == statementTooOld:
		kind, msg = fault.Unavailable, "the change timed out and was rolled back"
	}
	explained := fault.Wrap(fmt.Errorf("SQLSTATE %s", c), kind, "PostgreSQL: %s%s", what, msg)
	if declined(err) && kind != fault.Unauthenticated {
		return engine.Reject(explained)
	}
	return explained
}

// unreachable explains why there is no connection.
func unreachable(err error) error {
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return fault.New(fault.Precondition, "PostgreSQL: the server's certificate does not match the host in connection_url")
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fault.New(fault.Precondition, "PostgreSQL: the server's certificate is not trusted; set tls_ca to the CA that issued it")
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fault.New(fault.Precondition, "PostgreSQL: the server's certificate is not trusted; set tls_ca to the CA that issued it")
	}
	if strings.Contains(err.Error(), "refused TLS") { // pgx has no name for it
		return fault.New(fault.Precondition, "PostgreSQL: the server does not support TLS; add sslmode=disable to connection_url if the network is trusted. "+
			"That change must include the password; if it is unknown, set a new one in the database first")
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return fault.Wrap(e, fault.Unavailable, "PostgreSQL: cannot connect to the server")
	}
	f := fault.From(err)
	if f.Kind != fault.Internal {
		return f
	}
	return fault.New(fault.Unavailable, "PostgreSQL: the connection to the server was lost")
}
