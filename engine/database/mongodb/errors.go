package mongodb

import (
	"context"
	"crypto/tls"
	"errors"

	"go.mongodb.org/mongo-driver/v2/mongo"
	wire "go.mongodb.org/mongo-driver/v2/x/mongo/driver"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/topology"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const noPrivilege = "the user of the connection lacks a privilege; it needs the role userAdminAnyDatabase, and the cluster actions inprog and killop"

var (
	errPrivilege   = reject(noPrivilege)
	errNoUser      = reject("the user does not exist in the database that connection_url names")
	errExists      = fault.New(fault.Unavailable, "MongoDB: the user was created concurrently; try again")
	errLogin       = fault.New(fault.Unauthenticated, "MongoDB rejected the username or password")
	errUnconfirmed = fault.New(fault.Unavailable, "MongoDB: too few members confirmed the change; check the replica set and write_concern")
)

func reject(cause string) error {
	return engine.Reject(fault.New(fault.Precondition, "MongoDB: %s", cause))
}

// explain never repeats the server's message, which can contain the command.
func explain(err error) error {
	if err == nil {
		return nil
	}
	if selection, ok := errors.AsType[topology.ServerSelectionError](err); ok {
		for _, s := range selection.Desc.Servers {
			if cause := explain(s.LastError); cause != nil && !fault.Is(cause, fault.Unavailable) {
				return cause
			}
		}
		return fault.New(fault.Unavailable, "MongoDB: no primary is reachable; check the replica set, the TLS settings, replicaSet in connection_url, and that the members' names resolve")
	}
	if f, ok := errors.AsType[*fault.Error](err); ok {
		return f
	}
	command, _ := errors.AsType[mongo.CommandError](err)
	handshake, _ := errors.AsType[wire.Error](err)
	write, _ := errors.AsType[mongo.WriteException](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch code := command.Code; {
	case write.WriteConcernError != nil, !command.Raw.Lookup("writeConcernError").IsZero():
		return errUnconfirmed
	case code == 18, code == 0 && (handshake.Code == 18 || handshake.Code == 11 || handshake.Code == 334):
		return errLogin // AuthenticationFailed, UserNotFound, MechanismUnavailable
	case code == 11:
		return errNoUser
	case code == 13:
		return errPrivilege
	case code == 31:
		return reject("creation_statements name a role that does not exist in its database")
	case code == 51003:
		return errExists
	case code == 2, code == 73, code == 50692: // BadValue, InvalidNamespace, and a failed SASLprep
		return reject("the server rejected the name of the user or database, or the password")
	case code != 0:
		return fault.New(fault.Unavailable, "MongoDB: the server returned error %d (%.40s); see its log", code, command.Name)
	case untrusted:
		return fault.New(fault.Precondition, "MongoDB: the server's certificate is not trusted or does not match the host; check tls_ca and tls_server_name")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return fault.From(err)
	}
	return fault.New(fault.Unavailable, "MongoDB: the connection to the server failed; check its address, and set tls=false if it does not use TLS")
}
