package client

import (
	"context"
	"encoding/json"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Auth returns the calls about tokens and policies. The interface gets new methods with new
// versions: a type of yours that implements it must embed it.
func (c *Client) Auth() conclavev1.AuthClient { return conclavev1.NewAuthClient(c.nodes) }

// Generic returns the call that reaches any path, with its warnings. Call is simpler.
func (c *Client) Generic() conclavev1.GenericClient { return conclavev1.NewGenericClient(c.nodes) }

// Call reaches any path, with the verbs that policies know: read, list, write, patch and delete.
// Input is what encodes as a JSON object, or nil; the answer is one too, empty when there is
// nothing to tell. A list without an input is fetched whole.
//
//	c.Call(ctx, "write", "auth/approle/role/billing", map[string]any{"token_policies": []string{"billing"}})
func (c *Client) Call(ctx context.Context, verb, path string, input any) (json.RawMessage, error) {
	output, err := c.call(ctx, &conclavev1.CallRequest{Verb: verb, Path: path}, input)
	if err != nil || verb != "list" || input != nil {
		return output, err
	}
	return c.AllPages(ctx, path, output)
}

func (c *Client) call(ctx context.Context, request *conclavev1.CallRequest, input any) (json.RawMessage, error) {
	if input != nil {
		var err error
		if request.Input, err = encode(input); err != nil {
			return nil, err
		}
	}
	r, err := c.Generic().Call(ctx, request)
	return r.GetOutput(), err
}
