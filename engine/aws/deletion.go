package aws

import (
	"cmp"
	"context"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// belonging is something that keeps IAM from deleting a user: the actions that list and remove it,
// and its name in each of them.
type belonging struct{ list, field, remove, parameter string }

var (
	accessKeys = belonging{"ListAccessKeys", "AccessKeyId", "DeleteAccessKey", "AccessKeyId"}
	granted    = []belonging{
		accessKeys,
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

// deleteUser is done when IAM has acknowledged the deletion, or lacks the user after the settling
// time. A user whose creation was interrupted has no stored IDs.
func (b *backend) deleteUser(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	user, err := decodeLeased(call, data)
	stored := func(prefix string) string {
		r, ok, failure := call.Tx.Get(prefix + user.Name)
		if err = cmp.Or(err, failure); !ok {
			return ""
		}
		return string(r.Value)
	}
	id, key := stored(userIDPrefix), stored(keyIDPrefix)
	if err != nil {
		return nil, err
	}
	return b.leaseEffect(func(l *leased, ctx context.Context) error { return l.delete(ctx, id, key) })(call, data)
}

func (l *leased) delete(ctx context.Context, id, key string) (err error) {
	early := absent(l.call, l.Created)
	if id != "" {
		if l.Name, err = l.presentName(ctx, id, key); err != nil || l.Name == "" {
			return cmp.Or(err, early)
		}
	}
	switch err = l.deleteByName(ctx); {
	case aws.HasCode(err, aws.NoSuchEntity) && id != "": // it was just found, and may have a new name
		return cmp.Or(early, engine.Unconfirmed("waiting for IAM to show whether the user %s was deleted or renamed", l.Name))
	case aws.HasCode(err, aws.NoSuchEntity), aws.HasCode(err, "DeleteConflict") && early != nil:
		return early
	}
	return err
}

// presentName follows a user that was renamed, and returns "" if IAM shows none. It first deletes
// the leased key, which needs no read and cannot affect another user.
func (l *leased) presentName(ctx context.Context, id, key string) (string, error) {
	if key != "" {
		err := l.IAM.Do(ctx, "DeleteAccessKey", "UserName", l.Name, "AccessKeyId", key)
		if !aws.HasCode(err, aws.NoSuchEntity, "AccessDenied") {
			return l.Name, err
		}
	}
	switch user, err := l.IAM.Principal(ctx, "user", l.Name); {
	case user.ID == id:
		return l.Name, nil
	case aws.HasCode(err, "AccessDenied"): // also for a missing user, if the engine is limited to a path
		if _, err := l.IAM.Keys(ctx, l.Name); err == nil {
			return l.Name, nil
		}
	case err != nil && !aws.HasCode(err, aws.NoSuchEntity):
		return "", err
	}
	name, err := l.IAM.UserName(ctx, id)
	if err != nil {
		err = fault.Wrap(err, fault.KindOf(err), "cannot check whether the IAM user %s was deleted or renamed, which requires iam:ListUsers: %s", l.Name, fault.From(err).Msg)
	}
	return name, err
}

func (l *leased) deleteByName(ctx context.Context) error {
	err := l.removeAll(ctx, granted)
	if err == nil {
		err = l.IAM.Do(ctx, "DeleteUser", "UserName", l.Name)
	}
	if aws.HasCode(err, "DeleteConflict") {
		cause := cmp.Or(l.removeAll(ctx, granted), l.IAM.Remove(ctx, "DeleteLoginProfile", "UserName", l.Name), l.removeAll(ctx, acquired))
		if err = l.IAM.Do(ctx, "DeleteUser", "UserName", l.Name); aws.HasCode(err, "DeleteConflict") && absent(l.call, l.Created) == nil {
			err = cmp.Or(cause, err)
		}
	}
	if err != nil {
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
