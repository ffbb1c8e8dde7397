// Package awsauth authenticates a program with its IAM identity, through the aws auth method. It
// signs a request for sts:GetCallerIdentity, so the secret key never leaves the program.
package awsauth

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/ambient"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
)

// Credentials are those of an IAM user or a role session.
type Credentials struct{ AccessKeyID, SecretAccessKey, SessionToken string }

// Signer signs logins for one cluster.
type Signer struct {
	// ServerID is the iam_server_id_header_value of the auth method.
	ServerID string
	// Region is the sts_region of the auth method. Empty means the global endpoint.
	Region string
	// Credentials supplies the credentials, such as from an AWS SDK. Nil uses the first of the
	// environment variables, a web identity token file, the AWS profile,
	// the container's role and the instance's role.
	Credentials func(context.Context) (Credentials, error)
}

// Input returns the input of client.Client.Login, which is valid for 15 minutes. An empty role
// means the name of the IAM user or role.
func (s Signer) Input(ctx context.Context, role string) (map[string]string, error) {
	return s.sign(ctx, aws.Issuer(s.credentials), role)
}

func (s Signer) sign(ctx context.Context, keys aws.Source, role string) (map[string]string, error) {
	switch {
	case s.ServerID == "":
		return nil, &client.Error{Reason: client.ErrInvalid, Message: "an AWS login requires the server ID of the auth method"}
	case s.Region != "" && !aws.IsRegion(s.Region):
		return nil, &client.Error{Reason: client.ErrInvalid, Message: "the region of an AWS login must have a form such as eu-west-1"}
	}
	r, err := aws.NewSTS(nil, keys, "", s.Region).SignQuery(ctx, "GetCallerIdentity", nil, http.Header{aws.ServerIDHeader: {s.ServerID}})
	if err != nil {
		return nil, &client.Error{Reason: client.ErrUnauthenticated, Message: "cannot sign the AWS login: " + err.Error()}
	}
	body, unread := io.ReadAll(r.Body)
	headers, err := json.Marshal(r.Header)
	encode := base64.StdEncoding.EncodeToString
	return map[string]string{
		"role": role, "iam_http_request_method": r.Method, "iam_request_url": encode([]byte(r.URL.String())),
		"iam_request_body": encode(body), "iam_request_headers": encode(headers),
	}, cmp.Or(unread, err)
}

func (s Signer) credentials(ctx context.Context) (aws.Expiring, error) {
	if s.Credentials != nil {
		c, err := s.Credentials(ctx)
		return aws.Expiring{Credentials: aws.Credentials(c)}, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return ambient.Default(s.Region)(ctx)
}

// proofAge is how long a signature is reused, so that nodes need not ask STS for each request.
const proofAge = time.Minute

// Proof returns a client.Config.Proof, with which a client needs no login and no token.
func (s Signer) Proof() func() (string, error) {
	var mu sync.Mutex
	var proof string
	var signed time.Time
	keys := aws.Cached(s.credentials)
	return func() (string, error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(signed).Abs() < proofAge {
			return proof, nil
		}
		input, err := s.sign(context.Background(), keys, "")
		if err != nil && time.Since(signed).Abs() < 10*proofAge { // the last signature outlasts a short outage of the source
			return proof, nil
		}
		if err != nil {
			return "", err
		}
		text, err := json.Marshal(input)
		proof, signed = base64.StdEncoding.EncodeToString(text), time.Now().Round(0) // the wall clock counts a suspension
		return proof, err
	}
}

// FromEnvironment sets config.Proof if the config names an auth method and CONCLAVE_AWS_SERVER_ID
// is set. CONCLAVE_AWS_REGION is the region.
func FromEnvironment(config *client.Config) {
	if id := os.Getenv("CONCLAVE_AWS_SERVER_ID"); id != "" && config.Method != "" && config.Proof == nil {
		config.Proof = Signer{ServerID: id, Region: os.Getenv("CONCLAVE_AWS_REGION")}.Proof()
	}
}
