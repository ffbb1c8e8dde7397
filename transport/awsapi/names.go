package awsapi

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// account is in the ARNs of this API. No AWS account has this ID.
const account = "000000000000"

var (
	secretARN = regexp.MustCompile(`^arn:[\w-]+:secretsmanager:[\w-]*:(\d*):secret:(.+)$`)
	anySuffix = regexp.MustCompile(`-[A-Za-z0-9]{6}$`)

	errForeignARN = fault.New(fault.NotFound,
		"the ARN of an AWS account can only read the secret that was imported from that complete ARN; use the name of the secret")
)

// secretID is the parameter that most actions have.
type secretID struct {
	SecretID string `json:"SecretId"`
}

// ref names a secret, and begins most responses.
type ref struct {
	ARN, Name string
	// path is that in the mount, which cannot begin with a slash as a name can.
	path string
	// foreign says that the ARN is of an AWS account.
	foreign bool
}

// suffixOf stands in for the random end of an ARN. It is derived from the name, so that a partial
// ARN of "db-backup" is not taken for a complete ARN of "db".
func suffixOf(name string) string {
	return fmt.Sprintf("-%.3x", sha256.Sum256([]byte(name)))
}

func (c *call) named(name string) ref {
	arn := "arn:aws:secretsmanager:" + c.region + ":" + account + ":secret:" + name + suffixOf(name)
	return ref{ARN: arn, Name: name, path: strings.TrimPrefix(name, "/")}
}

// locate resolves a name or an ARN for a read. The caller must pass the result to ref.check.
func (c *call) locate(id string) (ref, error) {
	r := c.named(id)
	if arn := secretARN.FindStringSubmatch(id); arn != nil {
		name := anySuffix.ReplaceAllLiteralString(arn[2], "")
		switch r = c.named(name); {
		case arn[1] != account:
			r.ARN, r.foreign = id, true
		case arn[2] != name+suffixOf(name):
			r = c.named(arn[2])
		}
	}
	if id == "" {
		return r, fault.New(fault.Invalid, "SecretId is required")
	}
	if err := engine.CheckPath(c.mount + "/metadata/" + r.path); err != nil {
		return r, fault.New(fault.NotFound, "no secret can have this name: %s", err)
	}
	return r, nil
}

// resolve is locate for a write.
func (c *call) resolve(id string) (ref, error) {
	r, err := c.locate(id)
	if r.foreign {
		err = errForeignARN
	}
	return r, err
}

// check rejects a secret that only has the same name as one in an AWS account.
func (r ref) check(secret *conclavev1.StagedSecret, err error) (*conclavev1.StagedSecret, error) {
	if err == nil && r.foreign && secret.Tags[content.OriginKey] != r.ARN {
		return nil, errForeignARN
	}
	return secret, err
}
