package mysql

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/go-sql-driver/mysql"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Numbers of errors that are handled. Both servers have the same ones.
const (
	refused        = 1045
	noDatabase     = 1044 // no right to use it
	accountThere   = 1396 // CREATE USER of one that is there, or ALTER USER of one that isn't
	option         = 1290 // an option of the server forbids it
	noThread       = 1094
	notYourSession = 1095
	stillDefiner   = 4006 // MySQL only
)

const noPrivilege = "the account of the connection lacks a privilege; it needs CREATE USER, and the privileges that it grants WITH GRANT OPTION"

// causes says what operators can do about an error of the server.
var causes = map[uint16]string{
	refused:        noPrivilege, // for GRANT ... ON *.*
	noDatabase:     "the account of the connection has no access to this database, or lacks GRANT OPTION on it",
	1049:           "the database in connection_url does not exist",
	1064:           "syntax error",
	notYourSession: noKill,
	1142:           noPrivilege,
	1146:           "the statement names a table that does not exist",
	1227:           noPrivilege,
	option:         "a server option such as read_only forbids the statement",
	1305:           "the statement names a function that does not exist",
	accountThere:   "the account already exists, does not exist, or its password fails the server's validation",
	1410:           "the statement grants a privilege to an account that does not exist",
	1470:           "the username is too long for the server",
	1819:           "the password does not satisfy the policy of the server; set a matching password_policy on the connection",
	stillDefiner:   "the account is the definer of a view or routine",
}

// transient are errors that need no operator.
var transient = map[uint16]string{
	1040: "the server has too many connections",
	1053: "the server is stopping",
	1205: "another session holds a required lock",
	1213: "another session holds a required lock",
	1317: "the server interrupted the statement",
	1927: "the server closed the session",
	1969: "the statement timed out",
	3024: "the statement timed out",
}

func number(err error) uint16 {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return e.Number
	}
	return 0
}

// loginRejected reports whether the error of a login is about the account: its password is wrong,
// or it is locked.
func loginRejected(err error) bool {
	return slices.Contains([]uint16{refused, 1698, 3118, 4151}, number(err))
}

// explain turns an error into one that says what to do. It is for operations that may have to log
// in first. The server's own message can contain parts of the statement, so it is dropped.
func explain(err error, what string) error {
	if _, explained := errors.AsType[*fault.Error](err); err == nil || explained {
		return err
	}
	n := number(err)
	if n == 0 {
		return unreachable(err)
	}
	if loginRejected(err) {
		return fault.Wrap(&mysql.MySQLError{Number: n}, fault.Unauthenticated, "MySQL: the server rejected the username or password of the connection")
	}
	return describe(n, what)
}

// explainStatement is explain for a statement in an open session, where 1045 is a missing
// privilege. What names the statement.
func explainStatement(err error, what string) error {
	n := number(err)
	if _, explained := errors.AsType[*fault.Error](err); n == 0 || explained {
		return explain(err, what)
	}
	if transient[n] != "" || n == option { // these apply to all changes
		return describe(n, what)
	}
	return engine.Reject(describe(n, what))
}

func describe(n uint16, what string) error {
	cause := &mysql.MySQLError{Number: n}
	if msg := transient[n]; msg != "" {
		return fault.Wrap(cause, fault.Unavailable, "MySQL: %s%s; try again", what, msg)
	}
	return fault.Wrap(cause, fault.Precondition, "MySQL: %s%s", what, cmp.Or(causes[n], fmt.Sprintf("the server returned error %d", n)))
}

// needs explains the error of a query that requires one privilege.
func needs(err error, problem string) error {
	if n := number(err); n == 1142 || n == 1143 || n == 1227 || n == noDatabase {
		return engine.Reject(fault.New(fault.Precondition, "MySQL: %s", problem))
	}
	return explain(err, "")
}

// unreachable explains why there is no connection.
func unreachable(err error) error {
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return fault.New(fault.Precondition, "MySQL: the server's certificate does not match the host in connection_url")
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fault.New(fault.Precondition, "MySQL: the server's certificate is not trusted; set tls_ca to the CA that issued it")
	}
	if errors.Is(err, mysql.ErrNoTLS) {
		return fault.New(fault.Precondition, "MySQL: the server does not support TLS; add ?tls=false to connection_url if the network is trusted. "+
			"That change must include the password; if it is unknown, set a new one in the database first")
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return fault.From(err)
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return fault.Wrap(e, fault.Unavailable, "MySQL: cannot connect to the server")
	}
	if errors.Is(err, sql.ErrConnDone) || errors.Is(err, mysql.ErrInvalidConn) {
		return fault.New(fault.Unavailable, "MySQL: the connection to the server was lost")
	}
	return fault.New(fault.Unavailable, "MySQL: the server sent an invalid response")
}
