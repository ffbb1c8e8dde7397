package main

import (
	"encoding/json"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/span"
)

func wrapFlag(c *cobra.Command, wrap *period) {
	c.Flags().Var(wrap, "wrap-ttl", "wrap the response in a single-use wrapping token that is valid for this `duration`")
}

// showWrapped makes a call whose answer is for somebody else.
func showWrapped(c *cobra.Command, cluster *client.Client, ttl period, verb, path string, input any, field string) error {
	w, err := cluster.Wrap(once(c), time.Duration(ttl), verb, path, input)
	if err != nil {
		return err
	}
	if field != "" {
		text, err := json.Marshal(w)
		if err != nil {
			return err
		}
		return showAnswer(c, "the wrapped response", text, field)
	}
	text := facts{
		{"Wrapping token", w.Token},
		{"Accessor", w.Accessor},
		{"Creation path", w.Path},
		{"TTL", span.String(time.Duration(w.TTLSeconds) * time.Second)},
	}
	return show(c, w, sections{text, line("Give the token to the recipient, who can read the response once with `conclave unwrap`.")})
}

func unwrapCommand() *cobra.Command {
	var field string
	c := &cobra.Command{
		Use: "unwrap", Short: "Unwrap a wrapped response", Args: positional(),
		Long: `Unwrap a response that was wrapped with --wrap-ttl. The command prompts for the
wrapping token or reads it from standard input.

A wrapping token works once. If someone else has already used it, rotate the
secret.`,
		Example: `  conclave unwrap
  conclave unwrap --field secret_id < wrapping-token`,
		RunE: func(c *cobra.Command, _ []string) error {
			token, err := hiddenOrLine(c, "Wrapping token")
			if err != nil {
				return err
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Unwrap(once(c), string(token))
			if err != nil {
				return err
			}
			return showAnswer(c, "the wrapped response", output, field)
		},
	}
	c.Flags().StringVar(&field, "field", "", "print only this `field`")
	return givenOnce(c)
}
