package client

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Share lets somebody read the secret at a path such as "secret/app/db" for a while, 0 meaning an
// hour. With names an entity, a user of an auth method, or a client certificate. The share ends
// early with the client's token or certificate; a warning says so if that expires first.
func (c *Client) Share(ctx context.Context, path, with string, ttl time.Duration) (share *conclavev1.SharedSecret, warnings []string, err error) {
	if ttl < 0 || ttl > 0 && ttl < time.Second {
		return nil, nil, invalid("the TTL of a shared secret must be at least 1s")
	}
	r, err := c.sharing(ctx, "write", path, &conclavev1.ShareSecretRequest{With: with, TtlSeconds: uint64(ttl / time.Second)})
	if err != nil {
		return nil, nil, err
	}
	share = new(conclavev1.SharedSecret)
	return share, r.Warnings, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(r.Output, share)
}

// Unshare revokes a share before it expires. It returns ErrNotFound if there is none.
func (c *Client) Unshare(ctx context.Context, path, with string) (warnings []string, err error) {
	r, err := c.sharing(ctx, "delete", path, &conclavev1.UnshareSecretRequest{With: with})
	return r.GetWarnings(), err
}

// Shares lists the shares of a secret or folder, or all with an empty path.
func (c *Client) Shares(ctx context.Context, path string) ([]*conclavev1.SharedSecret, error) {
	var all []*conclavev1.SharedSecret
	for request := new(conclavev1.SharedSecretsRequest); ; {
		page, err := exchange(ctx, c, "list", sharingAt(path), request, new(conclavev1.SharedSecrets))
		if err != nil {
			return nil, err
		}
		if all, request.After = append(all, page.Shares...), page.NextAfter; request.After == "" {
			return all, nil
		}
	}
}

func (c *Client) sharing(ctx context.Context, verb, path string, in proto.Message) (*conclavev1.CallResponse, error) {
	input, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(in)
	if err != nil {
		return nil, invalid("the name is not valid UTF-8")
	}
	return c.Generic().Call(ctx, &conclavev1.CallRequest{Verb: verb, Path: sharingAt(path), Input: input})
}

func sharingAt(path string) string { return strings.TrimSuffix("sys/sharing/"+path, "/") }
