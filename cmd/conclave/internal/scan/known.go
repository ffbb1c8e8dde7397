package scan

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/scan"
)

// withKnown adds --known.
func withKnown(c *cobra.Command) extension {
	patterns := c.Flags().StringArray("known", nil, "read the KV secrets at this `path`, such as 'secret/app/*', and search for their values too; not for hooks or timers; repeatable")
	return extension{before: func(c *cobra.Command, o *scan.Options) error {
		if len(*patterns) == 0 {
			return nil
		}
		if !cli.Interactive() {
			cli.Warn(c, "--known reads secret values and is meant for a person at a terminal; automated scans should use --report, which needs no access to secrets")
		}
		cluster, err := cli.Connect(c)
		if err != nil {
			return err
		}
		for _, pattern := range *patterns {
			known, err := readKnown(c, cluster, pattern)
			if err != nil {
				return fmt.Errorf("--known %s: %w", cli.Printable(pattern), err)
			}
			o.Known = append(o.Known, known...)
		}
		return nil
	}}
}

func readKnown(c *cobra.Command, cluster *client.Client, pattern string) (known []scan.Known, err error) {
	path, wildcard := strings.CutSuffix(pattern, "/*")
	mount, rest := cli.SplitPath(c, strings.TrimSuffix(path, "/"))
	if mount == "" || strings.Contains(path, "*") {
		return nil, cli.Usagef("--known takes a secret, or a directory such as 'secret/app/*'")
	}
	kv, names := cluster.AnyKV(mount), []string{rest}
	if wildcard || rest == "" || strings.HasSuffix(path, "/") {
		names = nil
		for entry, err := range kv.ListAll(c.Context(), rest) {
			if err != nil {
				return nil, err
			}
			names = append(names, strings.TrimPrefix(rest+"/"+entry.Name, "/"))
		}
	}
	read, denied := 0, 0
	for _, name := range names {
		secret, err := kv.Get(c.Context(), name)
		switch {
		case errors.Is(err, client.ErrDenied):
			denied++
		case errors.Is(err, client.ErrNotFound): // deleted
		case err != nil:
			return nil, err
		default:
			read++
			known = append(known, knownValues(mount+"/"+name, secret.Bytes())...)
		}
	}
	if read == 0 {
		return nil, errors.New("there is no secret that you may read; a directory needs a trailing /*")
	}
	if denied > 0 {
		return known, cli.Incomplete(c, "the scan cannot search for %s in %s that you may not read", cli.Plural(denied, "secret"), cli.Printable(pattern))
	}
	return known, nil
}

// publicField matches the fields that are stored beside a secret and occur everywhere.
var publicField = lazyregexp.New(`(?i)(^|[._-])(user(name)?|login|e?mail|host(name)?|server|port|url|uri|endpoint|address|domain|database|db|dbname|schema|region|bucket|` +
	`name|type|id|issuer|audience|scopes?|environment|env|description|comment|notes?|ttl|public_key|cert(ificate)?|ca|chain)$`)

// secretURL matches a URL that can be a credential without a password, like that of a chat webhook.
var secretURL = lazyregexp.New(`://[^/]+/.*[A-Za-z0-9_-]{20}`)

// knownValues returns the parts of a secret that are worth searching for.
func knownValues(path string, value []byte) (known []scan.Known) {
	parts := fingerprint.Parts(value)
	for i, p := range parts {
		hasInner := i+1 < len(parts) && parts[i+1].Inner // it follows the text that contains it
		if p.Inner || !hasInner && (!publicField.MatchString(p.Field) || secretURL.Match(p.Value)) {
			known = append(known, scan.Known{Name: strings.TrimSuffix(path+"#"+p.Field, "#"), Value: p.Value})
		}
	}
	return known
}
