package kv

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/password"
)

// generated passwords need no quotes in shells and URLs, and have about 190 bits.
var generated = password.Rules{Length: 32, Charsets: []password.Charset{
	{Characters: "abcdefghijklmnopqrstuvwxyz", Least: 1},
	{Characters: "ABCDEFGHIJKLMNOPQRSTUVWXYZ", Least: 1},
	{Characters: "0123456789", Least: 1},
}}

func kvGenerate() *cobra.Command {
	var metadata metadataFlags
	c := &cobra.Command{
		Use: "generate PATH KEY...", Short: "Set fields of a secret to random passwords", Args: cli.Positional("PATH", "KEY..."), ValidArgsFunction: cli.CompletePath,
		Long: `Set fields of a secret to random passwords. Each password has 32 letters and
digits and is not printed. Other fields are kept.`,
		Example: "  conclave kv generate secret/app/cache password --class password --owner web",
		RunE: func(c *cobra.Command, args []string) error {
			made := cli.Fields{Values: map[string]any{}}
			for _, key := range args[1:] {
				if key == "" || strings.Contains(key, "=") {
					return cli.Usagef("specify keys without values; use `conclave kv patch` to set your own value")
				}
				value, err := generated.Generate()
				if err != nil {
					return err
				}
				made.Set(key, value)
			}
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			version, err := kv.SetGenerated(c.Context(), path, made, metadata.fields(c)...)
			return showVersion(c, args[0], version, err)
		},
	}
	metadata.register(c)
	return c
}
