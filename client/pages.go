package client

import (
	"context"
	"encoding/json"
	"maps"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// namesPage is the answer of a list.
type namesPage struct {
	Keys      []string                   `json:"keys"`
	Info      map[string]json.RawMessage `json:"key_info,omitempty"`
	NextAfter string                     `json:"next_after,omitempty"`
}

// AllPages returns the whole list that first is the first page of. A policy with a pagination_limit
// has lists come in pages even when no limit is asked for. An answer that is whole is returned as
// it is.
func (c *Client) AllPages(ctx context.Context, path string, first json.RawMessage) (json.RawMessage, error) {
	var all namesPage
	if json.Unmarshal(first, &all) != nil || all.NextAfter == "" || all.Keys == nil {
		return first, nil
	}
	for all.NextAfter != "" {
		var page namesPage
		text, err := c.call(ctx, &conclavev1.CallRequest{Verb: "list", Path: path}, map[string]string{"after": all.NextAfter})
		if err == nil {
			err = json.Unmarshal(text, &page)
		}
		if err != nil {
			return nil, err
		}
		if all.Keys, all.NextAfter = append(all.Keys, page.Keys...), page.NextAfter; all.Info == nil {
			all.Info = page.Info
		}
		maps.Copy(all.Info, page.Info)
	}
	return json.Marshal(all)
}
