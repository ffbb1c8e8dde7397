package aws

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// AWS cannot end a session, so a revocation adds an inline policy to the IAM role that denies it
// everything. Each denial is a policy of its own: IAM has no conditional writes, so updates of a
// shared one could undo each other. Its name says when it can be removed.

// The values of session_revocation.
const (
	byName      = "session_name"
	byIssueTime = "issue_time"
	notDenied   = "none"
)

const (
	// allSessions takes the place of a session's ID in the name of a denial by issue time.
	allSessions = "all"
	// issueSlack is how many seconds aws:TokenIssueTime may differ from the time that a session's
	// expiration implies, and tidySlack how long a denial outlasts its sessions.
	issueSlack = 2
	tidySlack  = 60
)

// denial is a policy of this engine, from any mount or cluster.
type denial struct {
	// until is when its sessions have expired, in Unix seconds.
	until int64
	id    string
}

var denialName = lazyregexp.New(`^conclave-revoked-(\d{1,12})-(\w+)$`)

func (d denial) name() string { return fmt.Sprintf("conclave-revoked-%d-%s", d.until, d.id) }

// cutoff is the issue time before which a denial of allSessions applies.
func (d denial) cutoff() int64 { return d.until - int64(maxSession.Seconds()) }

func (l *leased) iamRole() aws.ARN {
	arn, _ := aws.ParseARN(l.RoleArn) // checked with the role
	return arn
}

// revocation returns what a revocation can deny. IAM changes only roles of the caller's account.
func (l *leased) revocation(r *role) string {
	if l.iamRole().Account != l.Account {
		return notDenied
	}
	return cmp.Or(r.GetSessionRevocation(), byName)
}

// denySession uses the present setting of the role, so that a correction takes effect.
func (b *backend) denySession(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	l, err := decodeLeased(call, data)
	if err != nil || call.Now.Unix() >= l.Expires {
		return func(context.Context, engine.Fence) error { return nil }, err
	}
	r, _, err := roles.Find(call.Tx, roleName(l.Path))
	if err != nil {
		return nil, err
	}
	if !slices.Contains(r.RoleArns, l.RoleArn) {
		r = l.Role
	}
	switch l.revocation(r) {
	case byName:
		return b.leaseEffect(explaining((*leased).denyByName))(call, data)
	case byIssueTime:
		return b.leaseEffect(explaining((*leased).denyByIssueTime))(call, data)
	}
	why := "the role has session_revocation=none"
	if l.iamRole().Account != l.Account {
		why = "its IAM role is in another account"
	}
	return func(context.Context, engine.Fence) error {
		return l.report(outcome{Detail: l.stillValid() + ", because " + why, AcceptedUntil: l.Expires})
	}, nil
}

func (l *leased) stillValid() string {
	return fmt.Sprintf("AWS accepts the session %s until %s", l.Name, formatTime(l.Expires))
}

// explaining adds to the error of a denial what it means and what to do.
func explaining(deny func(*leased, context.Context) error) func(*leased, context.Context) error {
	return func(l *leased, ctx context.Context) error {
		err, advice := deny(l, ctx), ""
		switch {
		case err == nil:
			return nil
		case aws.HasCode(err, aws.NoSuchEntity): // sessions end with their IAM role
			return absent(l.call, l.Issued)
		case aws.HasCode(err, "LimitExceeded"):
			advice = "; the IAM role has no room for another policy, so set session_revocation=issue_time to deny all of its sessions"
		case aws.HasCode(err, "AccessDenied"):
			advice = "; allow the engine to manage the inline policies of the IAM role, or set session_revocation=none"
		}
		return fault.Wrap(err, fault.KindOf(err), "%s%s: %s", l.stillValid(), advice, fault.From(err).Msg)
	}
}

type condition map[string]map[string]string

func issuedBefore(unix int64) condition {
	return condition{"DateLessThan": {"aws:TokenIssueTime": formatTime(unix)}}
}

func (l *leased) denyByName(ctx context.Context) error {
	c := condition{"StringLike": {"aws:userid": "*" + l.Id}}
	if !strings.HasSuffix(l.Name, l.Id) { // other sessions can have the name that the caller chose
		c = issuedBefore(l.Issued + issueSlack)
		c["DateGreaterThan"] = map[string]string{"aws:TokenIssueTime": formatTime(l.Issued - issueSlack)}
		c["StringLike"] = map[string]string{"aws:userid": "*:" + l.Name}
	}
	d := denial{l.Expires, l.Id}
	err := l.put(ctx, d, c)
	if aws.HasCode(err, "LimitExceeded") && l.tidyDenials(ctx) == nil {
		err = l.put(ctx, d, c)
	}
	if err != nil {
		return err
	}
	return l.reportDenial(d, "the session "+l.Name+" by its name")
}

// denyByIssueTime replaces the other denials, which it includes.
func (l *leased) denyByIssueTime(ctx context.Context) error {
	others, err := l.denials(ctx)
	if err != nil {
		return err
	}
	cutoff := max(l.call.Now.Add(time.Since(l.began)).Unix(), l.Issued) + issueSlack
	d := denial{cutoff + int64(maxSession.Seconds()), allSessions}
	if i := slices.IndexFunc(others, func(o denial) bool { return o.id == allSessions && o.cutoff() >= l.Issued+issueSlack }); i >= 0 {
		d, others = others[i], nil // a later cutoff would hit more sessions than necessary
	}
	c := issuedBefore(d.cutoff())
	if err = l.put(ctx, d, c); aws.HasCode(err, "LimitExceeded") && len(others) > 0 {
		// Overwriting one denial needs no room, and keeps all sessions denied while the rest go.
		if err = l.put(ctx, others[len(others)-1], c); err == nil {
			err = cmp.Or(l.remove(ctx, others[:min(len(others)-1, 3)]), l.put(ctx, d, c))
		}
	}
	if err != nil {
		return err
	}
	_ = l.remove(ctx, others) // what is left goes when it expires
	return l.reportDenial(d, "all sessions that were issued before "+formatTime(d.cutoff()))
}

func (l *leased) reportDenial(d denial, what string) error {
	detail := fmt.Sprintf("IAM role %s now denies %s; %s", l.iamRole().Name(), what, propagation)
	o := outcome{Detail: detail, TidyAt: d.until + tidySlack}
	if d.id == allSessions {
		o.Cutoff = d.cutoff()
	}
	return l.report(o)
}

func (l *leased) put(ctx context.Context, d denial, c condition) error {
	conditions, _ := json.Marshal(c) // strings always encode
	sid := ""
	if c["StringLike"] != nil { // with it, a denial by name is large enough to be overwritten in a full role
		sid = `"Sid":"RevokedLease",`
	}
	document := fmt.Sprintf(`{"Version":"2012-10-17","Statement":[{%s"Effect":"Deny","Action":"*","Resource":"*","Condition":%s}]}`, sid, conditions)
	return l.IAM.Do(ctx, "PutRolePolicy", "RoleName", l.iamRole().Name(), "PolicyName", d.name(), "PolicyDocument", document)
}

// denials returns those of the IAM role, in the order in which they expire.
func (l *leased) denials(ctx context.Context) (all []denial, err error) {
	names, err := l.IAM.List(ctx, "ListRolePolicies", "member", "RoleName", l.iamRole().Name())
	for _, name := range slices.Sorted(slices.Values(names)) {
		if m := denialName.FindStringSubmatch(name); m != nil {
			until, _ := strconv.ParseInt(m[1], 10, 64)
			all = append(all, denial{until, m[2]})
		}
	}
	return all, err
}

func (l *leased) remove(ctx context.Context, all []denial) error {
	for _, d := range all {
		if err := l.IAM.Remove(ctx, "DeleteRolePolicy", "RoleName", l.iamRole().Name(), "PolicyName", d.name()); err != nil {
			return err
		}
	}
	return nil
}

func tidyIntent(role aws.ARN) *engine.Intent {
	return &engine.Intent{Kind: tidyDenials, Subject: role.String(), Data: encode(&peerv1.AWSEngineLeased{RoleArn: role.String(), Account: role.Account})}
}

// tidyDenials removes the denials whose sessions have expired.
func (l *leased) tidyDenials(ctx context.Context) error {
	all, err := l.denials(ctx)
	if err != nil && !aws.HasCode(err, aws.NoSuchEntity) {
		return err
	}
	return l.remove(ctx, slices.DeleteFunc(all, func(d denial) bool { return d.until+tidySlack > l.call.Now.Unix() }))
}
