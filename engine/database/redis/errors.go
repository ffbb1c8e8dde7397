package redis

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const noPermission = "the user of the connection lacks a permission; it needs +acl +info +client|list +client|kill +client|setname +ping"

// causes says what operators can do about an error, by the words that it begins with.
var causes = []struct {
	word string
	kind fault.Kind
	msg  string
}{
	{"WRONGPASS", fault.Unauthenticated, "the server rejected the username or password of the connection"},
	{"NOAUTH", fault.Unauthenticated, "the server requires a password, and the connection has none"},
	{"NOPERM", fault.Precondition, noPermission},
	{"LOADING", fault.Unavailable, "the server is starting; try again"},
	{"BUSY", fault.Unavailable, "the server is running a script; try again"},
	{"ERR max number of clients", fault.Unavailable, "the server has too many connections; try again"},
	{"ERR Error in ACL SETUSER modifier", fault.Precondition, "the server rejected a rule in creation_statements"},
	{"ERR There was an error trying to save the ACLs", fault.Precondition, "the server cannot write its aclfile; see its log"},
	{"ERR unknown command", fault.Precondition, "the server has no ACL command; Redis 6 or later is required"},
}

func denied(err error) bool { return err != nil && strings.HasPrefix(err.Error(), "NOPERM") }

func lacksFile(err error) bool {
	return err != nil && strings.Contains(err.Error(), "not configured to use an ACL file")
}

// explain turns an error into one that says what to do. The server's own message can repeat what it
// was sent, so it is dropped.
func explain(err error) error {
	if err == nil || engine.IsRejected(err) {
		return err
	}
	if f, ok := errors.AsType[*fault.Error](err); ok {
		return f
	}
	for _, c := range causes {
		if !strings.HasPrefix(err.Error(), c.word) {
			continue
		}
		if err = fault.New(c.kind, "Redis: %s", c.msg); c.kind == fault.Precondition {
			return engine.Reject(err)
		}
		return err
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, other := errors.AsType[x509.HostnameError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	_, answered := errors.AsType[redis.Error](err)
	lost, _ := errors.AsType[*net.OpError](err)
	switch {
	case other:
		return fault.New(fault.Precondition, "Redis: the server's certificate does not match the host")
	case untrusted:
		return fault.New(fault.Precondition, "Redis: the server's certificate is not trusted; set tls_ca to the CA that issued it")
	case plain:
		return fault.New(fault.Precondition, "Redis: the server does not use TLS on this port; enable TLS there, or set tls=false")
	case answered:
		return fault.New(fault.Precondition, "Redis: the server returned an error; see its log")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return fault.From(err)
	case lost != nil:
		return fault.Wrap(lost, fault.Unavailable, "Redis: cannot connect to the server")
	}
	return fault.New(fault.Unavailable, "Redis: the connection to the server was lost")
}
