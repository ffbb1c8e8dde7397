package cli

import (
	"encoding/json"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/span"
)

// WrapFlag adds the --wrap-ttl flag.
func WrapFlag(c *cobra.Command, wrap *Duration) {
	c.Flags().Var(wrap, "wrap-ttl", "wrap the response in a single-use wrapping token that is valid for this `duration`")
}

// ShowWrapped sends a request with response wrapping and prints the wrapping token.
func ShowWrapped(c *cobra.Command, cluster *client.Client, ttl Duration, verb, path string, input any, field string) error {
	w, err := cluster.Wrap(IdempotentContext(c), time.Duration(ttl), verb, path, input)
	if err != nil {
		return err
	}
	if field != "" {
		text, err := json.Marshal(w)
		if err != nil {
			return err
		}
		return ShowResponse(c, "the wrapped response", text, field)
	}
	text := Facts{
		{"Wrapping token", w.Token},
		{"Accessor", w.Accessor},
		{"Creation path", w.Path},
		{"TTL", span.String(time.Duration(w.TTLSeconds) * time.Second)},
	}
	return Show(c, w, Sections{text, Line("Give the token to the recipient, who can read the response once with `conclave unwrap`.")})
}
