package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

func importCommand() *cobra.Command {
	return group("import", "Take over secrets from elsewhere", importVaultCommand(), importEnvCommand())
}

func importVaultCommand() *cobra.Command {
	var from vaultimport.Source
	var authority string
	var o vaultimport.Options
	c := &cobra.Command{
		Use:   "vault",
		Short: "Copy secrets, policies, users and roles from a running Vault or OpenBao",
		Long: `Copy secrets with their versions and metadata, mounts, policies, auth methods, users, roles, entities, groups and quotas from a running Vault or
OpenBao, whose data stay as they are.

What is there already is left alone, so an import that was interrupted goes on when it is run again. What cannot be taken over is listed with the
reason, also by --dry-run, and the command then ends with code 2. Nobody gets more rights than at the source, and who is disabled there stays out.

The source's token is asked for, or taken from VAULT_TOKEN or standard input. It may read and list what is to be copied.`,
		Example: `  conclave import vault --addr https://vault.example.com:8200 --dry-run
  conclave import vault --addr https://vault.example.com:8200 --mount secret --mount team/kv`,
		Args: positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			if from.Address == "" {
				return usage("name the server with --addr, or set VAULT_ADDR")
			}
			if at, err := url.Parse(from.Address); err != nil || at.Scheme != "https" && at.Scheme != "http" || at.Host == "" {
				return usage("--addr (VAULT_ADDR) takes a URL, such as https://vault.example.com:8200")
			}
			var err error
			if from.HTTP, err = trusting(authority); err != nil {
				return err
			}
			if from.Token = os.Getenv("VAULT_TOKEN"); from.Token == "" {
				token, err := hiddenOrLine(c, "Token of the source")
				if err != nil {
					return err
				}
				from.Token = string(token)
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(c.Context(), os.Interrupt)
			defer stop()
			busy.start("copying")
			report, err := vaultimport.Run(ctx, &from, cluster, o)
			busy.stop()
			if err != nil && len(report.Copied) == 0 && len(report.Present) == 0 { // it has not begun
				return err
			}
			if shown := show(c, report, describeImport(report, o.DryRun, c.Flag("namespace").Value.String())); shown != nil {
				return shown
			}
			if ctx.Err() != nil {
				return errors.New("the import was interrupted, and goes on from there when it is run again")
			}
			if err != nil {
				return fmt.Errorf("the import has stopped, and goes on from there when it is run again: %w", err)
			}
			if n := urgent(report); n > 0 {
				return fmt.Errorf("disabled at the source, and can log in here: %d; do what is said at the top of the list above", n)
			}
			if n := len(report.Left); n > 0 {
				return fmt.Errorf("not everything can be taken over; what is left behind is listed above, with the reasons: %d", n)
			}
			return nil
		},
	}
	flags := c.Flags()
	flags.StringVar(&from.Address, "addr", os.Getenv("VAULT_ADDR"), "the `URL` of the source (VAULT_ADDR)")
	flags.StringVar(&from.Namespace, "from-namespace", os.Getenv("VAULT_NAMESPACE"), "the `namespace` of the source (VAULT_NAMESPACE)")
	flags.StringVar(&authority, "ca-cert", os.Getenv("VAULT_CACERT"), "a `file` with the certificate of the authority that the source has its own from (VAULT_CACERT)")
	flags.StringArrayVar(&o.Mounts, "mount", nil, "copy only the secrets of this `mount`; can be repeated")
	flags.BoolVar(&o.DryRun, "dry-run", false, "change nothing, and tell what would be copied")
	return c
}

// trusting returns a client that also trusts the authority in a file, if one is named.
func trusting(file string) (*http.Client, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if file != "" {
		text, err := textfile.Read(file)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s holds no certificate in PEM", file)
		}
	}
	return &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, MaxIdleConnsPerHost: 16}, Timeout: time.Minute}, nil
}

// singular has the kinds of things that an import counts.
var singular = map[string]string{
	"connections": "connection", "entities": "entity", "groups": "group", "methods": "method", "mounts": "mount", "policies": "policy", "quotas": "quota", "roles": "role", "secrets": "secret", "settings": "setting", "versions": "version",
}

// urgent counts who is disabled at the source and can log in here. They come first.
func urgent(r *vaultimport.Report) (n int) {
	for n < len(r.Left) && r.Left[n].Urgent {
		n++
	}
	return n
}

// describeImport takes the namespace that the command line names: others know it without a flag.
func describeImport(r *vaultimport.Report, dry bool, namespace string) fmt.Stringer {
	var b strings.Builder
	tell := func(what string, counts map[string]int) {
		var all []string
		for _, kind := range slices.Sorted(maps.Keys(counts)) {
			name := kind
			if counts[kind] == 1 {
				name = singular[kind]
			}
			all = append(all, fmt.Sprintf("%d %s", counts[kind], name))
		}
		if len(all) > 0 {
			fmt.Fprintf(&b, "%s: %s\n", what, strings.Join(all, ", "))
		}
	}
	if dry {
		tell("Would be copied", r.Copied)
	} else {
		tell("Copied", r.Copied)
	}
	tell("There already", r.Present)
	open := urgent(r)
	for n, l := range r.Left {
		switch {
		case n == 0 && open > 0:
			b.WriteString("\nDisabled at the source, and can log in here:\n")
		case n == open:
			b.WriteString("\nLeft behind:\n")
		}
		fmt.Fprintf(&b, "  %s: %s\n", printable(l.Path), printable(l.Reason))
	}
	if namespace != "" && len(r.Left) > 0 {
		fmt.Fprintf(&b, "\nCommands for these need --namespace %s.\n", printable(namespace))
	}
	return &b
}
