package aws

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// The credential types.
const (
	assumedRole = "assumed_role"
	iamUser     = "iam_user"
)

// The limits of AWS.
const (
	minSession = 15 * time.Minute
	maxSession = 12 * time.Hour
	maxPolicy  = 2048
	maxList    = 50
)

type role = conclavev1.AWSEngineRole

var roles = engine.Collection[*role]{
	Pattern: rolePrefix + "{name}", Kind: "role", Validate: checkRole,
	Missing: func(string) error {
		return fault.New(fault.NotFound, "there is no such role; list the roles of the mount")
	},
}

func checkRole(_ context.Context, call *engine.Call, r, previous *role) error {
	if r.PolicyDocument != "" {
		var compact bytes.Buffer
		if json.Compact(&compact, []byte(r.PolicyDocument)) != nil || compact.Bytes()[0] != '{' || compact.Len() > maxPolicy {
			return invalid("policy_document must be a JSON object of at most %d characters; use policy_arns for larger policies", maxPolicy)
		}
		r.PolicyDocument = compact.String()
	}
	if max(len(r.PolicyArns), len(r.IamGroups), len(r.IamTags), len(r.SessionTags)) > maxList {
		return invalid("a role can have at most %d each of policies, groups and tags", maxList)
	}
	if err := cmp.Or(checkARNs("policy_arns", "policy", r.PolicyArns...), checkRoleLabels(call, previous, r, previous == nil)); err != nil {
		return err
	}
	switch r.CredentialType {
	case assumedRole:
		return checkSessionRole(r)
	case iamUser:
		return checkUserRole(r)
	}
	return invalid("credential_type must be assumed_role or iam_user; federation_token and session_token are not supported")
}

func checkARNs(field, kind string, arns ...string) error {
	if slices.ContainsFunc(arns, func(arn string) bool { return !aws.IsARN(arn, kind) }) {
		return invalid("%s must have the form arn:aws:iam::ACCOUNT:%s/NAME", field, kind)
	}
	return nil
}

func checkSessionRole(r *role) error {
	outside := func(ttl uint64) bool { return ttl != 0 && (seconds(ttl) < minSession || seconds(ttl) > maxSession) }
	switch {
	case len(r.RoleArns) == 0:
		return invalid("credential_type assumed_role requires role_arns")
	case len(r.IamGroups)+len(r.IamTags) > 0 || r.UserPath+r.PermissionsBoundaryArn != "":
		return invalid("iam_groups, iam_tags, user_path and permissions_boundary_arn require credential_type iam_user; limit a session with policy_arns")
	case outside(r.DefaultStsTtl) || outside(r.MaxStsTtl) || r.MaxStsTtl != 0 && r.DefaultStsTtl > r.MaxStsTtl:
		return invalid("default_sts_ttl and max_sts_ttl must be from 15m to 12h, and the default cannot exceed the maximum")
	case !slices.Contains([]string{"", byName, byIssueTime, notDenied}, r.SessionRevocation):
		return invalid("session_revocation must be session_name, issue_time or none")
	}
	return checkARNs("role_arns", "role", r.RoleArns...)
}

var userPath = lazyregexp.New(`^(/|/[!-~]{1,510}/)?$`)

func checkUserRole(r *role) error {
	switch {
	case len(r.RoleArns)+len(r.SessionTags) > 0 || r.DefaultStsTtl|r.MaxStsTtl != 0 || r.ExternalId+r.SessionRevocation != "":
		return invalid("role_arns, session_tags, external_id, session_revocation, default_sts_ttl and max_sts_ttl require credential_type assumed_role")
	case !userPath.MatchString(r.UserPath):
		return invalid("user_path must start and end with a slash, such as /conclave/")
	case r.PermissionsBoundaryArn != "":
		return checkARNs("permissions_boundary_arn", "policy", r.PermissionsBoundaryArn)
	}
	return nil
}

// roleName returns the role of a path such as creds/NAME or sts/NAME/LEASE.
func roleName(path string) string {
	_, rest, _ := strings.Cut(path, "/")
	name, _, _ := strings.Cut(rest, "/")
	return name
}

func renewal(call *engine.Call) (ttl, maxTTL time.Duration, err error) {
	if _, ok, err := roles.Find(call.Tx, roleName(call.Path)); err != nil || !ok {
		return 0, 0, cmp.Or[error](err, fault.New(fault.Precondition, "the lease cannot be renewed because its role was deleted; request new credentials"))
	}
	return leaseTTLs(call.Tx)
}
