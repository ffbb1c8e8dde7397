package aws

import (
	"errors"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws/retry"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Error is an error response of a service. It wraps a fault.
type Error struct {
	// Code is the name of the exception, such as "NotFoundException".
	Code string
	error
}

func (e *Error) Unwrap() error { return e.error }

// Code returns the name of the exception in an error, or an empty string.
func Code(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

// HasCode reports whether an error is a response of AWS with one of the codes.
func HasCode(err error, codes ...string) bool {
	return slices.Contains(codes, Code(err))
}

// Uncertain reports whether a request that failed may have taken effect.
func Uncertain(err error) bool { return fault.Is(err, fault.Unavailable) && fault.From(err).After == 0 }

// classify is the error for a response. AWS sends most transient errors with status 400.
func classify(response *cloud.Response, code, reason string) error {
	err := fault.From(response.Rejection(reason))
	_, throttled := retry.DefaultThrottleErrorCodes[code]
	_, transient := retry.DefaultRetryableErrorCodes[code]
	switch {
	case code == "LimitExceededException": // a quota in KMS and Secrets Manager, and no rate
	case throttled, code == "ConcurrentModification", code == "EntityTemporarilyUnmodifiable":
		err.Kind, err.After = fault.Unavailable, max(err.After, cloud.ThrottlePause)
	case transient, code == "IDPCommunicationError":
		err.Kind = fault.Unavailable
	}
	return &Error{code, err}
}

// renewing repeats a request once with a new session if AWS rejects the cached one. A denial only
// drops the session, which a policy may have revoked.
func (c *Client) renewing(request func() error) error {
	err := request()
	session, renewable := c.Credentials.(*Session)
	switch {
	case !renewable:
	case HasCode(err, "ExpiredToken", "ExpiredTokenException", "InvalidClientTokenId", "UnrecognizedClientException"):
		session.Cache.Drop()
		return request()
	case HasCode(err, "AccessDenied", "AccessDeniedException"):
		session.Cache.Drop()
	}
	return err
}
