package aws

import (
	"context"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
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

// keepOnly deletes the user's other keys, and returns the IDs that the user had.
func (c *keyChange) keepOnly(ctx context.Context, keep ...string) ([]string, error) {
	listed, err := c.list(ctx)
	for _, id := range listed {
		if err == nil && id != c.engineKey && !slices.Contains(keep, id) {
			err = c.IAM.Remove(ctx, "DeleteAccessKey", "UserName", c.user.Name(), "AccessKeyId", id)
		}
	}
	return listed, err
}

// create makes room first, because a user has at most two keys. That also deletes a key whose
// response was lost.
func (c *keyChange) create(ctx context.Context) error {
	inUse := c.OriginalKey
	if c.Current != nil {
		inUse = c.Current.Id
	}
	listed, err := c.keepOnly(ctx, inUse, c.Pending.GetId())
	if err != nil {
		return classify(err)
	}
	if slices.Contains(listed, c.Pending.GetId()) {
		c.call.Result = encode(c.Pending)
		return nil
	}
	key, err := c.IAM.CreateKey(ctx, c.user.Name())
	if aws.HasCode(err, "LimitExceeded") { // the list was behind
		return retried(err)
	}
	c.call.Result = encode(&peerv1.AWSEngineKey{Id: key.AccessKeyID, Secret: key.SecretAccessKey})
	return classify(err)
}

// verify needs only the pending key, so it also succeeds after the restore of a snapshot whose
// current key is deleted. It has no result if the pending key is gone.
func (c *keyChange) verify(ctx context.Context) error {
	_, cause := awaitKey(ctx, c.Clients, c.Pending, verifyPatience)
	if cause == nil {
		c.call.Result = encode(c.Pending)
		return nil
	}
	if listed, err := c.list(ctx); err == nil && !slices.Contains(listed, c.Pending.GetId()) || aws.HasCode(err, aws.NoSuchEntity) {
		return nil
	}
	return fault.New(fault.Precondition, "the new access key does not work yet: %s", fault.From(cause).Msg)
}

func (c *keyChange) retire(ctx context.Context) error {
	_, err := c.keepOnly(ctx, c.Current.GetId())
	if aws.HasCode(err, aws.NoSuchEntity) {
		err = c.deleteFromRenamed(ctx, c.Previous)
	}
	if err != nil {
		return retried(err)
	}
	return nil
}

func (c *keyChange) remove(ctx context.Context) error {
	_, err := c.keepOnly(ctx, c.OriginalKey)
	if aws.HasCode(err, aws.NoSuchEntity) {
		err = c.deleteFromRenamed(ctx, c.Previous, c.Pending, c.Current)
	}
	return classify(err)
}

// deleteFromRenamed deletes the stored keys that still work although their user is missing. It
// keeps the user's other keys, because another static role can manage the new name.
func (c *keyChange) deleteFromRenamed(ctx context.Context, stored ...*peerv1.AWSEngineKey) error {
	for _, key := range stored {
		if key == nil || key.Id == c.engineKey {
			continue
		}
		user, err := withKey(c.Clients, key).STS.Caller(ctx)
		if aws.HasCode(err, "InvalidClientTokenId") {
			continue
		}
		if err == nil {
			err = c.IAM.Remove(ctx, "DeleteAccessKey", "UserName", user.Name(), "AccessKeyId", key.Id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// retried returns an error for which core does not withdraw the rotation.
func retried(err error) error { return fault.New(fault.Precondition, "%s", fault.From(err).Msg) }
