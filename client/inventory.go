package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// inventoryPage is how many credentials one request of a listing or report asks for.
const inventoryPage = 2000

// Inventory lists the credentials that the caller can see. The filter may be nil. Unless it has a
// limit, all pages are read.
func (c *Client) Inventory(ctx context.Context, filter *conclavev1.InventoryRequest) (*conclavev1.Inventory, error) {
	in := &conclavev1.InventoryRequest{Limit: inventoryPage}
	proto.Merge(in, filter)
	all, err := exchange(ctx, c, "read", "sys/inventory", in, new(conclavev1.Inventory))
	for err == nil && all.GetNextAfter() != "" && filter.GetLimit() == 0 {
		in.After = all.GetNextAfter()
		page, err := exchange(ctx, c, "read", "sys/inventory", in, new(conclavev1.Inventory))
		if err != nil {
			return nil, err
		}
		all.Credentials, all.NotCovered, all.NextAfter = append(all.Credentials, page.Credentials...), union(all.NotCovered, page.NotCovered), page.NextAfter
	}
	return all, err
}

func union(a, b []string) []string {
	for _, line := range b {
		if !slices.Contains(a, line) {
			a = append(a, line)
		}
	}
	return a
}

// Dismiss removes the compromised mark of a credential whose value has not changed.
func (c *Client) Dismiss(ctx context.Context, path, reason string) error {
	_, err := exchange(ctx, c, "write", "sys/inventory/dismiss/"+path, &conclavev1.DismissRequest{Reason: reason}, new(conclavev1.RotationEmpty))
	return err
}

// MountLabels returns the inherited, required and allowed labels of a mount.
func (c *Client) MountLabels(ctx context.Context, mount string) (*conclavev1.MountLabels, error) {
	return exchange(ctx, c, "read", "sys/labels/"+mount, nil, new(conclavev1.MountLabels))
}

// ChangedAt tells Put that the value was created earlier, so that a copy keeps its age.
type ChangedAt time.Time

func (t ChangedAt) put(r *conclavev1.PutRequest) {
	if !time.Time(t).IsZero() {
		r.Changed = timestamppb.New(time.Time(t))
	}
}

// SetGenerated sets fields of a secret to random values that the caller has created, and creates
// the secret if there is none. Unlike Patch, it records that no other system has issued the values,
// so a rotation may generate the next ones.
func (k *KV) SetGenerated(ctx context.Context, path string, fields any, metadata ...SetMetadata) (Version, error) {
	patch, err := k.patchRequest(path, fields, nil)
	if err != nil {
		return Version{}, err
	}
	patch.Generated = true
	patched, missing := k.rpc.Patch(ctx, patch)
	switch {
	case missing == nil && len(metadata) == 0:
		return writtenOf(patched), nil
	case missing == nil:
		if err := k.SetMetadata(ctx, path, metadata...); err != nil {
			return writtenOf(patched), fmt.Errorf("the fields were set, but the metadata was not: %w", err)
		}
		return writtenOf(patched), nil
	case !errors.Is(missing, ErrNotFound):
		return Version{}, missing
	}
	options := []PutOption{CheckAndSet(0), generated{}}
	for _, set := range metadata {
		options = append(options, set)
	}
	version, err := k.Put(ctx, path, Object(fields), options...)
	if errors.Is(err, ErrCheckAndSet) {
		err = missing // it says that the secret is deleted
	}
	return version, err
}

type generated struct{}

func (generated) put(r *conclavev1.PutRequest) { r.Generated = true }

// DismissField removes the value of one field from the compromised mark of a KV secret. The mark
// stays until the secret has changed and no other leaked value remains.
func (c *Client) DismissField(ctx context.Context, path, field, reason string) error {
	if field == "" { // the server would dismiss the whole mark
		return fmt.Errorf("%w: specify the name of the field", ErrInvalid)
	}
	_, err := exchange(ctx, c, "write", "sys/inventory/dismiss/"+path, &conclavev1.DismissRequest{Reason: reason, Field: field}, new(conclavev1.RotationEmpty))
	return err
}
