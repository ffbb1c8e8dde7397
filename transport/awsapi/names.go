package awsapi

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"math/big"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// account is in the ARNs of this API. No AWS account has this ID.
const account = "000000000000"

var (
	secretARN = lazyregexp.New(`^arn:[\w-]+:secretsmanager:[\w-]*:(\d*):secret:(.+)$`)
	anySuffix = lazyregexp.New(`-[A-Za-z0-9]{6}$`)

	errPurged     = fault.New(fault.NotFound, "the secret with this ARN was deleted permanently, and another secret has its name")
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
	// suffix is set for a complete ARN. The secret's naming must have it, and is absent for "".
	suffix *string
	// prefix is the ARN without the name and the suffix.
	prefix string
}

// suffixOf ends the ARN of a secret without a naming. It is derived from the name, so that a
// partial ARN of "db-backup" is not taken for a complete ARN of "db".
func suffixOf(name string) string {
	return fmt.Sprintf("-%.3x", sha256.Sum256([]byte(name)))
}

// checkedSuffix completes three random characters with three that are derived, for the same reason.
func checkedSuffix(name, random string) string {
	sum := sha256.Sum256([]byte(name + random))
	return "-" + random + threeCharacters(sum[:])
}

func threeCharacters(b []byte) string {
	digits := "000" + new(big.Int).SetBytes(b).Text(62)
	return digits[len(digits)-3:]
}

func newNaming(name string) *conclavev1.StagedNaming {
	return &conclavev1.StagedNaming{LeadingSlash: strings.HasPrefix(name, "/"), ArnSuffix: checkedSuffix(name, threeCharacters([]byte(rand.Text())))}
}

func (c *call) named(name string) ref {
	prefix := "arn:aws:secretsmanager:" + c.region + ":" + account + ":secret:"
	return ref{ARN: prefix + name + suffixOf(name), Name: name, path: strings.TrimPrefix(name, "/"), prefix: prefix}
}

// as returns the name and ARN with which a secret was created. A secret that was restored to
// another path has a suffix that locate would not recognize, and so gets a partial ARN.
func (r ref) as(naming *conclavev1.StagedNaming) ref {
	if naming == nil || r.foreign {
		return r
	}
	if r.Name = r.path; naming.LeadingSlash {
		r.Name = "/" + r.path
	}
	if r.ARN = r.prefix + r.Name; isChecked(r.Name, naming.ArnSuffix) {
		r.ARN += naming.ArnSuffix
	}
	return r
}

func isChecked(name, suffix string) bool {
	return len(suffix) == 7 && suffix == checkedSuffix(name, suffix[1:4])
}

// locate resolves a name or an ARN for a read. The caller must pass the result to ref.check.
func (c *call) locate(id string) (ref, error) {
	r := c.named(id)
	if arn := secretARN.FindStringSubmatch(id); arn != nil {
		name := anySuffix.ReplaceAllLiteralString(arn[2], "")
		suffix := arn[2][len(name):]
		switch r = c.named(name); {
		case arn[1] != account:
			r.ARN, r.foreign = id, true
		case suffix == suffixOf(name):
			r.suffix = new("")
		case isChecked(name, suffix):
			r.ARN, r.suffix = r.prefix+arn[2], &suffix
		default:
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

// check rejects a secret that only has the same name as a purged one, or as one in an AWS account.
func (r ref) check(secret *conclavev1.StagedSecret, err error) (*conclavev1.StagedSecret, error) {
	if err == nil && r.foreign && secret.Tags[content.OriginKey] != r.ARN {
		return nil, errForeignARN
	}
	if err == nil && r.suffix != nil && *r.suffix != secret.Naming.GetArnSuffix() {
		return nil, errPurged
	}
	return secret, err
}

// confirm is for a write whose route cannot check the suffix. It needs no permission of its own, so
// an ARN is only a name for a caller who may not describe the secret.
func (c *call) confirm(ctx context.Context, r ref) error {
	if r.suffix == nil {
		return nil
	}
	if _, _, err := c.describe(ctx, r.ARN); !fault.Is(err, fault.Denied) {
		return err
	}
	return nil
}

// asGiven is for a response without the naming. For a name it has the partial ARN, which is valid
// with any suffix.
func (r ref) asGiven() ref {
	if r.suffix == nil {
		r.ARN = r.prefix + r.Name
	}
	return r
}
