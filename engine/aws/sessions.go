package aws

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
)

// issueSession needs no intent: a session whose response is lost is known to nobody.
func (l *leased) issueSession(ctx context.Context, r *role, in *request) (*credentials, error) {
	if l.RoleArn = in.RoleArn; l.RoleArn == "" && len(r.RoleArns) == 1 {
		l.RoleArn = r.RoleArns[0]
	}
	if !slices.Contains(r.RoleArns, l.RoleArn) {
		return nil, invalid("role_arn must be one of the role_arns of the role")
	}
	l.Name = cmp.Or(in.RoleSessionName, l.Name[:min(len(l.Name), maxName-len(l.Id))]+l.Id)
	if len(l.Name) < 2 || !iamName.MatchString(l.Name) {
		return nil, invalid("role_session_name must have 2 to 64 letters, digits and + = , . @ _ -")
	}
	ttl, err := sessionTTL(l.call, r, in)
	if err != nil {
		return nil, err
	}
	form := aws.WithTags(aws.Parameters("RoleArn", l.RoleArn, "RoleSessionName", l.Name, "DurationSeconds", strconv.Itoa(int(ttl.Seconds())),
		"Policy", r.PolicyDocument, "ExternalId", r.ExternalId), r.SessionTags)
	for i, arn := range r.PolicyArns {
		form.Set(fmt.Sprintf("PolicyArns.member.%d.arn", i+1), arn)
	}
	// The question has the parameters, because the role can change before the request runs again.
	session, err := awsaccount.Ask(ctx, l.call, form.Encode(), func(ctx context.Context) (*aws.RoleSession, error) { return l.STS.AssumeRole(ctx, form) })
	if err != nil {
		return nil, err
	}
	l.Issued, l.Expires = session.Keys.Expiration.Add(-ttl).Unix(), l.call.Now.Add(ttl).Unix()
	l.Role, l.Holder = &role{SessionRevocation: r.SessionRevocation}, l.call.Holder().Encode()
	l.call.Audit("aws_session", session.ARN)
	fingerprint := awsaccount.Fingerprint(session.Keys.AccessKeyID)
	awsaccount.NoteIssued(l.call.Tx, fingerprint, l.Issued, time.Unix(l.Expires, 0))
	subject := l.RoleArn + " " + l.Id + " " + fingerprint
	l.call.Lease = &engine.Lease{TTL: ttl, End: *l.intent(denySession, subject)}
	keys := session.Keys
	return &credentials{
		AccessKey: keys.AccessKeyID, SecretKey: keys.SecretAccessKey, SessionToken: &keys.SessionToken, SecurityToken: &keys.SessionToken,
		Arn: session.ARN, Ttl: new(uint64(ttl.Seconds())), SessionRevocation: new(l.revocation(r)),
	}, nil
}

// rejectLogins tells the AWS auth method of a revoked session, whether or not AWS denies it.
func rejectLogins(call *engine.Call, in *engine.Intent) error {
	l, err := decodeLeased(call, in.Data)
	if err == nil && call.Now.Unix() < l.Expires {
		fingerprint := in.Subject[strings.LastIndexByte(in.Subject, ' ')+1:]
		awsaccount.NoteRevoked(call.Tx, fingerprint, time.Unix(l.Expires, 0))
	}
	return err
}

func sessionTTL(call *engine.Call, r *role, in *request) (time.Duration, error) {
	_, limit := call.Options.TTLs()
	limit = min(limit, cmp.Or(seconds(r.MaxStsTtl), maxSession))
	if seconds(in.Ttl) > limit {
		call.Warn("The ttl is limited to %v", limit)
	}
	ttl := min(cmp.Or(seconds(in.Ttl), seconds(r.DefaultStsTtl), time.Hour), limit)
	if ttl < minSession {
		return 0, invalid("a session lasts at least 15 minutes; raise ttl, or the max_lease_ttl of the mount")
	}
	return ttl, nil
}
