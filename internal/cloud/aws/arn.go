package aws

import (
	"path"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// ARN names a resource of IAM or STS.
type ARN struct {
	Partition, Service, Account string
	// Type is such as "user", "role", "assumed-role" or "policy". Rest is what follows it, from the
	// slash on.
	Type, Rest string
}

var iamARN = lazyregexp.New(`^arn:(aws[a-z-]*):(iam|sts)::(\d{12}|aws):([a-z-]+)((?:/[!-~]{0,700})?/[\w+=,.@-]{1,128})?$`)

// ParseARN reports false for anything but the ARN of one resource of IAM or STS.
func ParseARN(text string) (ARN, bool) {
	m := iamARN.FindStringSubmatch(text)
	if m == nil || (m[5] == "") != (m[4] == "root") {
		return ARN{}, false
	}
	return ARN{m[1], m[2], m[3], m[4], m[5]}, true
}

// IsARN reports whether a string is the ARN of an IAM resource of a type.
func IsARN(text, kind string) bool {
	a, ok := ParseARN(text)
	return ok && a.Service == "iam" && a.Type == kind
}

func (a ARN) String() string {
	return "arn:" + a.Partition + ":" + a.Service + "::" + a.Account + ":" + a.Type + a.Rest
}

// Name is the name without its path. For a session it is that of the role.
func (a ARN) Name() string {
	if a.Type == "assumed-role" {
		return path.Base(path.Dir(a.Rest))
	}
	return path.Base(a.Rest)
}

// Canonical returns the user or role without its path, which the ARN of a session does not have.
func (a ARN) Canonical() ARN {
	return ARN{a.Partition, "iam", a.Account, strings.TrimPrefix(a.Type, "assumed-"), "/" + a.Name()}
}
