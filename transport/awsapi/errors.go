package awsapi

import (
	"errors"
	"net/http"

	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// exception is an error as AWS clients expect it.
type exception struct {
	status  uint32
	Code    string `json:"__type"`
	Message string
}

func (e *exception) Error() string { return e.Message }

var (
	errUnknownAction = &exception{
		http.StatusBadRequest, "UnknownOperationException",
		"this endpoint serves only Secrets Manager, and AssumeRoleWithWebIdentity and GetCallerIdentity of STS",
	}
	errResourcePolicy   = fault.New(fault.Precondition, "resource policies are not supported; grant access with 'conclave policy write'")
	errReplication      = fault.New(fault.Precondition, "replication to regions is not supported; every node serves all secrets")
	errRotationSettings = fault.New(fault.Precondition, "rotation functions and schedules are not supported; configure rotation with 'conclave rotation'")
	errKMS              = fault.New(fault.Invalid, "KmsKeyId is not supported, because the cluster encrypts secrets with its own keys; omit it")
)

var clientErrors = map[fault.Kind]string{
	fault.Invalid:         "InvalidParameterException",
	fault.Unauthenticated: "UnrecognizedClientException",
	fault.Denied:          "AccessDeniedException",
	fault.NotFound:        "ResourceNotFoundException",
	fault.AlreadyExists:   "ResourceExistsException",
	fault.Conflict:        "InvalidRequestException",
	fault.Precondition:    "InvalidRequestException",
	fault.Unimplemented:   "InvalidRequestException",
	fault.OutOfRange:      "LimitExceededException",
	fault.Exhausted:       "LimitExceededException",
}

// exceptionOf returns nil for nil. SDKs retry after throttling and after status 500 or 503.
func exceptionOf(err error) *exception {
	if e, ok := errors.AsType[*exception](err); ok || err == nil {
		return e
	}
	f := fault.From(err)
	e := &exception{http.StatusBadRequest, clientErrors[f.Kind], f.Text()}
	switch {
	case f == awssession.ErrExpired:
		e.Code = "ExpiredTokenException"
	case f == errSignature || f == errSkew:
		e.Code = "InvalidSignatureException"
	case f.Kind == fault.Exhausted && f.After > 0:
		e.Code = "ThrottlingException"
	case f.Kind == fault.Sealed || f.Kind == fault.Unavailable:
		e.status, e.Code = http.StatusServiceUnavailable, "ServiceUnavailable"
	case e.Code == "":
		e.status, e.Code = http.StatusInternalServerError, "InternalServiceError"
	}
	return e
}
