package aws

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// keyPatience is how long a request waits for a new key to work.
const keyPatience = 25 * time.Second

// createdUser is the result of a creation.
type createdUser struct {
	ID  string          `xml:"CreateUserResult>User>UserId"`
	Key aws.Credentials `xml:"-"`
}

func (l *leased) issueUser(r *role, in *request) (*credentials, error) {
	if in.RoleArn+in.RoleSessionName != "" {
		return nil, invalid("role_arn and role_session_name require a role with credential_type assumed_role")
	}
	ttl, maxTTL, err := leaseTTLs(l.call.Tx)
	if err != nil {
		return nil, err
	}
	l.call.Audit("iam_user", l.Name)
	l.call.Lease = &engine.Lease{TTL: cmp.Or(seconds(in.Ttl), ttl), MaxTTL: maxTTL, Renewable: true, End: *l.intent(deleteUser, l.Name)}
	l.Role = r
	l.call.Intent = l.intent(createUser, l.Name)
	l.call.Finish = func(ctx context.Context, result []byte, _ func(func(engine.Tx) error) error) (proto.Message, error) {
		var created createdUser
		if json.Unmarshal(result, &created) != nil {
			return nil, fault.New(fault.Precondition, "the lease ended before the IAM user was created; try again")
		}
		key := &peerv1.AWSEngineKey{Id: created.Key.AccessKeyID, Secret: created.Key.SecretAccessKey}
		user, err := awaitKey(ctx, l.Clients, key, keyPatience)
		if err != nil {
			return nil, fault.Wrap(err, fault.Precondition, "the new access key did not start to work, so its IAM user is being deleted: %s", fault.From(err).Msg)
		}
		return &credentials{AccessKey: key.Id, SecretKey: key.Secret, Arn: user.String()}, nil
	}
	return new(credentials), nil
}

func withKey(c *awsaccount.Clients, key *peerv1.AWSEngineKey) *awsaccount.Clients {
	return c.As(aws.Credentials{AccessKeyID: key.GetId(), SecretAccessKey: key.GetSecret()})
}

// awaitKey returns the user of a new key once AWS accepts it. The servers behind an endpoint learn
// of a key one by one, so a single success is not enough.
func awaitKey(ctx context.Context, c *awsaccount.Clients, key *peerv1.AWSEngineKey, patience time.Duration) (user aws.Principal, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	pauses := backoff.Pauses{First: 50 * time.Millisecond, Max: time.Second}
	for successes, failures := 0, 0; successes < 3; {
		if user, err = withKey(c, key).STS.Caller(ctx); err == nil {
			successes++
		} else if successes, failures = 0, failures+1; !sleep.For(ctx, pauses.After(failures)) {
			return user, err
		}
	}
	return user, nil
}

// createUser is never repeated: without a stored response, core undoes a creation that was
// interrupted. The key comes last, so it never works with only some of its policies.
func (l *leased) createUser(ctx context.Context) (err error) {
	var created createdUser
	r := l.Role
	user := aws.Parameters("UserName", l.Name, "Path", r.UserPath, "PermissionsBoundary", r.PermissionsBoundaryArn)
	switch err := l.IAM.Query(ctx, "CreateUser", aws.WithTags(user, r.IamTags), &created); {
	case aws.HasCode(err, "EntityAlreadyExists"):
		return fault.New(fault.AlreadyExists, "the IAM user %s already exists; add more random characters to username_template", l.Name)
	case engine.IsRejected(classify(err)):
		// This kind makes core revoke nothing. A deletion would be denied too, and never end.
		return fault.Wrap(err, fault.AlreadyExists, "%s", fault.From(err).Msg)
	case err != nil:
		return err
	}
	for _, arn := range r.PolicyArns {
		if err := l.IAM.Do(ctx, "AttachUserPolicy", "UserName", l.Name, "PolicyArn", arn); err != nil {
			return err
		}
	}
	for _, group := range r.IamGroups {
		if err := l.IAM.Do(ctx, "AddUserToGroup", "UserName", l.Name, "GroupName", group); err != nil {
			return err
		}
	}
	if r.PolicyDocument != "" {
		if err := l.IAM.Do(ctx, "PutUserPolicy", "UserName", l.Name, "PolicyName", roleName(l.Path), "PolicyDocument", r.PolicyDocument); err != nil {
			return err
		}
	}
	if created.Key, err = l.IAM.CreateKey(ctx, l.Name); err == nil {
		l.call.Result, err = json.Marshal(created)
	}
	return err
}

func storeUserID(call *engine.Call, name string) error {
	if call.Result == nil {
		return nil
	}
	var created createdUser
	err := json.Unmarshal(call.Result, &created)
	if created.ID != "" {
		call.Tx.Put(userIDPrefix+name, &engine.Record{Value: []byte(created.ID)})
	}
	return err
}

// belonging is something that keeps IAM from deleting a user: the actions that list and remove it,
// and its name in each of them.
type belonging struct{ list, field, remove, parameter string }

var (
	granted = []belonging{
		{"ListAccessKeys", "AccessKeyId", "DeleteAccessKey", "AccessKeyId"},
		{"ListGroupsForUser", "GroupName", "RemoveUserFromGroup", "GroupName"},
		{"ListAttachedUserPolicies", "PolicyArn", "DetachUserPolicy", "PolicyArn"},
		{"ListUserPolicies", "member", "DeleteUserPolicy", "PolicyName"},
	}
	// acquired are what a holder with IAM permissions can add, besides a console password.
	acquired = []belonging{
		{"ListMFADevices", "SerialNumber", "DeactivateMFADevice", "SerialNumber"},
		{"ListSSHPublicKeys", "SSHPublicKeyId", "DeleteSSHPublicKey", "SSHPublicKeyId"},
		{"ListSigningCertificates", "CertificateId", "DeleteSigningCertificate", "CertificateId"},
		{"ListServiceSpecificCredentials", "ServiceSpecificCredentialId", "DeleteServiceSpecificCredential", "ServiceSpecificCredentialId"},
	}
)

// deleteUser follows a user that was renamed. A user whose creation was interrupted has no stored
// ID.
func (b *backend) deleteUser(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	user, err := decodeLeased(call, data)
	if err != nil {
		return nil, err
	}
	id, hasID, err := call.Tx.Get(userIDPrefix + user.Name)
	if err != nil {
		return nil, err
	}
	if !hasID {
		return b.leaseEffect((*leased).deleteByName)(call, data)
	}
	uniqueID := string(id.Value)
	return b.leaseEffect(func(l *leased, ctx context.Context) error { return l.deleteByID(ctx, uniqueID) })(call, data)
}

func (l *leased) deleteByID(ctx context.Context, id string) error {
	switch user, err := l.IAM.Principal(ctx, "user", l.Name); {
	case user.ID == id:
		return l.deleteByName(ctx)
	case aws.HasCode(err, "AccessDenied"): // also for a missing user, if the engine is limited to a path
		if _, err := l.IAM.Keys(ctx, l.Name); err == nil {
			return l.deleteByName(ctx)
		}
	case err != nil && !aws.HasCode(err, aws.NoSuchEntity):
		return err
	}
	name, err := l.IAM.UserName(ctx, id)
	if err != nil {
		return fault.Wrap(err, fault.KindOf(err), "cannot check whether the IAM user %s was deleted or renamed, which requires iam:ListUsers: %s", l.Name, fault.From(err).Msg)
	}
	if name == "" {
		return nil
	}
	l.Name = name
	return l.deleteByName(ctx)
}

func (l *leased) deleteByName(ctx context.Context) error {
	err := l.removeAll(ctx, granted)
	if err == nil {
		err = l.IAM.Do(ctx, "DeleteUser", "UserName", l.Name)
	}
	if aws.HasCode(err, "DeleteConflict") {
		cause := cmp.Or(l.IAM.Remove(ctx, "DeleteLoginProfile", "UserName", l.Name), l.removeAll(ctx, acquired))
		if err = l.IAM.Do(ctx, "DeleteUser", "UserName", l.Name); err != nil {
			err = cmp.Or(cause, err)
		}
	}
	switch {
	case aws.HasCode(err, aws.NoSuchEntity):
		return nil
	case err != nil:
		return err
	}
	return l.report(outcome{Detail: "IAM has deleted the user " + l.Name + " and its keys; " + propagation})
}

const propagation = "AWS usually applies that in all regions within seconds"

func (l *leased) removeAll(ctx context.Context, kinds []belonging) error {
	for _, kind := range kinds {
		names, err := l.IAM.List(ctx, kind.list, kind.field, "UserName", l.Name)
		for _, name := range names {
			err = cmp.Or(err, l.IAM.Remove(ctx, kind.remove, "UserName", l.Name, kind.parameter, name))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
