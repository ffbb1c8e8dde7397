package aws

import (
	"cmp"
	"context"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// verifyPatience is shorter than an attempt, which then still has time to look for the key.
const verifyPatience = 4 * time.Second

// keyChange is one attempt at a step of a rotation.
type keyChange struct {
	*keys
	*awsaccount.Clients
	call *engine.Call
	user aws.ARN
	// engineKey is never deleted, whichever user it belongs to by now.
	engineKey string
}

func (b *backend) keyEffect(step string, change func(*keyChange, context.Context) error) engine.Effect {
	return func(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
		k, err := keysAt(call.Tx, step, data)
		if k == nil {
			return func(context.Context, engine.Fence) error { return nil }, err
		}
		clients, config, err := b.connect(call)
		user, _ := aws.ParseARN(k.Arn) // it is from AWS
		c := &keyChange{k, clients, call, user, config.GetAccessKey()}
		return func(ctx context.Context, _ engine.Fence) error { return change(c, ctx) }, err
	}
}

func (c *keyChange) list(ctx context.Context) ([]string, error) {
	if err := checkAccount(ctx, c.Clients, c.user.Account); err != nil {
		return nil, err
	}
	return c.IAM.Keys(ctx, c.user.Name())
}

// keepOnly deletes the user's other keys, and returns the IDs that IAM has listed. The list can
// lack a stored key that is new, or whose user was renamed.
func (c *keyChange) keepOnly(ctx context.Context, keep ...string) ([]string, error) {
	keep = append(keep, c.engineKey)
	listed, err := c.list(ctx)
	if err != nil {
		return nil, err
	}
	for _, id := range listed {
		if err == nil && !slices.Contains(keep, id) && !c.isStored(id) {
			err = c.IAM.Remove(ctx, "DeleteAccessKey", "UserName", c.user.Name(), "AccessKeyId", id)
		}
	}
	return listed, cmp.Or(err, c.deleteStored(ctx, keep...))
}

func (c *keyChange) isStored(id string) bool {
	return id == c.Previous.GetId() || id == c.Pending.GetId() || id == c.Current.GetId()
}

// inUse is the key that clients have, if there is one.
func (c *keyChange) inUse() string { return cmp.Or(c.Current.GetId(), c.OriginalKey) }

// isEarly reports whether IAM may not show the newest key yet.
func (c *keyChange) isEarly() bool { return absent(c.call, c.KeyCreated) != nil }

func (c *keyChange) create(ctx context.Context) error {
	err := catchUp(ctx, "LimitExceeded", func() error { // the list was behind
		return cloud.Retry(ctx, func() error { return c.replaceSpare(ctx) })
	})
	if aws.HasCode(err, "LimitExceeded") {
		return retried(err)
	}
	return classify(err)
}

// replaceSpare makes room first, because a user has at most two keys. That also deletes a key whose
// response was lost.
func (c *keyChange) replaceSpare(ctx context.Context) error {
	listed, err := c.keepOnly(ctx, c.inUse(), c.Pending.GetId())
	if err != nil {
		return err
	}
	if c.Pending != nil && (c.isEarly() || slices.Contains(listed, c.Pending.Id)) {
		c.call.Result = encode(c.Pending)
		return nil
	}
	key, err := c.IAM.CreateKey(ctx, c.user.Name())
	c.call.Result = encode(&peerv1.AWSEngineKey{Id: key.AccessKeyID, Secret: key.SecretAccessKey})
	return err
}

// verify needs only the pending key, so it also succeeds after the restore of a snapshot whose
// current key is deleted. It has no result if the pending key is gone.
func (c *keyChange) verify(ctx context.Context) error {
	_, cause := awaitKey(ctx, c.Clients, c.Pending, verifyPatience)
	if cause == nil {
		c.call.Result = encode(c.Pending)
		return c.deleteLost(ctx)
	}
	listed, err := c.list(ctx)
	if gone := err == nil && !slices.Contains(listed, c.Pending.GetId()) || aws.HasCode(err, aws.NoSuchEntity); gone && !c.isEarly() {
		return nil
	}
	return fault.New(fault.Precondition, "the new access key does not work yet: %s", fault.From(cause).Msg)
}

// deleteLost is for a user without a key in use, which has room for both the pending key and one
// whose response was lost. A list that shows the pending key also shows the earlier one.
func (c *keyChange) deleteLost(ctx context.Context) error {
	if c.inUse() != "" {
		return nil
	}
	for {
		switch listed, err := c.keepOnly(ctx, c.Pending.Id); {
		case !c.isEarly(), err == nil && slices.Contains(listed, c.Pending.Id):
			return nil
		case err != nil, !sleep.For(ctx, 250*time.Millisecond):
			return retried(cmp.Or[error](err, errKeyUnseen))
		}
	}
}

var errKeyUnseen = fault.New(fault.Precondition, "IAM does not show the access key yet")

func (c *keyChange) retire(ctx context.Context) error {
	_, err := c.keepOnly(ctx, c.Current.GetId())
	if aws.HasCode(err, aws.NoSuchEntity) {
		err = c.deleteStored(ctx, c.Current.GetId())
	}
	if err != nil {
		return retried(err)
	}
	return nil
}

func (c *keyChange) remove(ctx context.Context) error {
	_, err := c.keepOnly(ctx, c.OriginalKey)
	if aws.HasCode(err, aws.NoSuchEntity) {
		err = c.deleteStored(ctx)
	}
	return classify(err)
}

// deleteStored deletes keys by their IDs. If IAM does not find one, STS says whether it still
// works, and for which user. A renamed user keeps its other keys, which another static role can
// manage.
func (c *keyChange) deleteStored(ctx context.Context, keep ...string) error {
	for _, key := range []*peerv1.AWSEngineKey{c.Previous, c.Pending, c.Current} {
		if key == nil || key.Id == c.engineKey || slices.Contains(keep, key.Id) {
			continue
		}
		if err := c.deleteKey(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

func (c *keyChange) deleteKey(ctx context.Context, key *peerv1.AWSEngineKey) error {
	from := func(user aws.ARN) error {
		return c.IAM.Do(ctx, "DeleteAccessKey", "UserName", user.Name(), "AccessKeyId", key.Id)
	}
	if err := from(c.user); !aws.HasCode(err, aws.NoSuchEntity) {
		return err
	}
	user, err := withKey(c.Clients, key).STS.Caller(ctx)
	if err == nil {
		err = from(user.ARN)
	}
	switch unknown := aws.HasCode(err, "InvalidClientTokenId"); {
	case unknown && key != c.Pending: // STS has accepted it before
		return nil
	case !unknown && !aws.HasCode(err, aws.NoSuchEntity):
		return err
	case c.isEarly():
		return errKeyUnseen
	}
	return nil
}

// retried returns an error for which core does not withdraw the rotation.
func retried(err error) error { return fault.New(fault.Precondition, "%s", fault.From(err).Msg) }
