package awsapi

import (
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// maxSkew is how far the time of a signature may be from this node's.
const maxSkew = 5 * time.Minute

var (
	errSignature = fault.New(fault.Unauthenticated,
		"the request signature is not valid; check the secret access key, and that no proxy changes the Host header or the path")
	errSkew    = fault.New(fault.Unauthenticated, "Signature expired: the clocks of the client and the server differ by more than 5 minutes")
	errAWSHost = fault.New(fault.Unauthenticated, "the request was signed for AWS itself; set the endpoint URL of the client to this server")

	authorization = lazyregexp.New(
		`^AWS4-HMAC-SHA256 +Credential=\w+/\d{8}/([\w-]{1,64})/\w+/aws4_request, *SignedHeaders=([^, ]+), *Signature=[0-9a-f]{64}$`)
	awsDomain = lazyregexp.New(`(?i)(^|\.)(secretsmanager|sts)(-fips)?\.([\w.-]+\.)?(amazonaws\.com(\.cn)?|api\.aws)\.?(:\d+)?$`)
)

// headerSet has the lowercase names of the signed headers.
type headerSet map[string]bool

func (s headerSet) IsSigned(name string) bool { return s[name] }

// verify checks a Signature Version 4 by signing the same parts again, and returns its region.
func verify(r *http.Request, body []byte, service string, session *peerv1.AwsApiSession, now time.Time) (region string, err error) {
	given := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
	signedAt, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
	switch {
	case given == nil || err != nil:
		return "", errSignature
	case awsDomain.MatchString(r.Host): // its recipient could replay it here
		return "", errAWSHost
	}
	// A signature that leaves out one of these does not match.
	signed := headerSet{"host": true, "x-amz-date": true, "x-amz-target": true}
	for name := range strings.SplitSeq(given[2], ";") {
		signed[name] = true
	}
	again := &http.Request{Method: r.Method, URL: r.URL, Host: r.Host, Header: http.Header{}}
	for name, values := range r.Header {
		for _, value := range values {
			again.Header.Add(name, strings.Join(strings.Fields(value), " "))
		}
	}
	again.Header.Set("Content-Length", strconv.Itoa(len(body)))
	sum := sha256.Sum256(body)
	err = sigv4.New(func(o *v4.SignerOptions) { o.HeaderRules = signed }).SignRequest(&sigv4.SignRequestInput{
		Request: again, PayloadHash: sum[:], Service: service, Region: given[1], Time: signedAt,
		Credentials: credentials.Credentials{AccessKeyID: session.AccessKeyId, SecretAccessKey: session.SecretAccessKey},
	})
	switch {
	case err != nil || subtle.ConstantTimeCompare(withoutSpaces(given[0]), withoutSpaces(again.Header.Get("Authorization"))) != 1:
		return "", errSignature
	case now.Sub(signedAt).Abs() > maxSkew:
		return "", errSkew
	}
	return given[1], nil
}

func withoutSpaces(s string) []byte { return []byte(strings.ReplaceAll(s, " ", "")) }
