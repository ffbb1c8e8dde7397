package client

import (
	"context"
	"encoding/json"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Wrapped stands in for an answer that somebody else is to read, once.
type Wrapped struct {
	// Token opens the answer. Whoever has it needs no other identity.
	Token    string `json:"token,omitempty"`
	Accessor string `json:"accessor"`
	// TTLSeconds is how long the answer waits.
	TTLSeconds uint64    `json:"ttl"`
	Created    time.Time `json:"creation_time"`
	// Path is where the answer came from. Its receiver compares it with what they expect: anybody
	// can wrap something.
	Path string `json:"creation_path"`
}

// Wrap is Call for somebody else: the cluster keeps the answer, and gives a token that opens it
// once within the time.
//
//	secretID, err := c.Wrap(ctx, time.Minute, "write", "auth/approle/role/billing/secret-id", nil)
func (c *Client) Wrap(ctx context.Context, ttl time.Duration, verb, path string, input any) (*Wrapped, error) {
	if ttl < time.Second {
		return nil, invalid("the wrapping TTL must be at least 1s")
	}
	output, err := c.call(ctx, &conclavev1.CallRequest{Verb: verb, Path: path, WrapTtlSeconds: uint64(ttl / time.Second)}, input)
	if err != nil {
		return nil, err
	}
	w := new(Wrapped)
	if json.Unmarshal(output, w) != nil || w.Token == "" {
		return nil, &Error{Reason: ErrInternal, Message: "the response contains no wrapping token"}
	}
	return w, nil
}

// Unwrap returns the answer that a wrapping token stands for. It fails with ErrNotFound when the
// token was used before: then somebody else has read the answer, and it is to be replaced.
func (c *Client) Unwrap(ctx context.Context, token string) (json.RawMessage, error) {
	return c.Call(ctx, "write", "sys/wrapping/unwrap", map[string]string{"token": token})
}
