// Package pki has the commands for the PKI secrets engine.
package pki

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// Command returns "conclave pki".
func Command() *cobra.Command {
	c := cli.Group("pki", "Set up and rotate a CA, and issue, list and revoke TLS certificates", setupCommand(), issueCommand(), listCommand(), revokeCommand(), caCommand(), rotateCommand(), acmeCommand())
	c.PersistentFlags().String("mount", "pki", "`path` of the PKI mount")
	return c
}

type fields = map[string]any

// mount makes requests to the mount that the command line names.
type mount struct {
	*cobra.Command
	cluster *client.Client
	path    string
}

func withMount(run func(m *mount, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		path := cli.TrimSlash(c.Flag("mount").Value.String())
		if path == "" {
			return cli.Usagef("--mount needs a path")
		}
		cluster, err := cli.Connect(c)
		if err != nil {
			return err
		}
		return run(&mount{c, cluster, path}, args)
	}
}

// call is cli.Call for a path in the mount.
func (m *mount) call(verb, inside string, in fields, out any) error {
	return cli.Call(m.Command, verb, m.path+"/"+inside, in, out)
}

// bundle is the response of the routes that sign.
type bundle struct {
	Certificate string   `json:"certificate"`
	Chain       []string `json:"ca_chain"`
	PrivateKey  string   `json:"private_key"`
	Serial      string   `json:"serial_number"`
}

func joinPEM(blocks ...string) []byte {
	var b strings.Builder
	for _, block := range blocks {
		b.WriteString(strings.TrimSpace(block) + "\n")
	}
	return []byte(b.String())
}

// roots returns the mount's roots to trust, or only those in a chain. It falls back to the end of
// the chain if the mount does not know the root, or if the server has no trust/roots yet.
func (m *mount) roots(chain []string, onlyOfChain bool) (roots []string, err error) {
	last := chain[len(chain)-1:]
	top, err := pemtext.FirstCertificate(last[0])
	if err != nil {
		return nil, err
	}
	var document struct{ Body []byte }
	switch err := m.call("read", "trust/roots", nil, &document); {
	case errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrDenied), errors.Is(err, client.ErrPrecondition) && !isRoot(top):
		return last, nil
	case err != nil:
		return nil, err
	}
	for block, rest := pem.Decode(document.Body); block != nil; block, rest = pem.Decode(rest) {
		root, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		if !onlyOfChain || slices.ContainsFunc(chain, func(text string) bool {
			c, err := pemtext.FirstCertificate(text)
			return err == nil && (c.Equal(root) || c.CheckSignatureFrom(root) == nil)
		}) {
			roots = append(roots, string(pem.EncodeToMemory(block)))
		}
	}
	if len(roots) == 0 {
		cli.Warn(m.Command, "the issuer has no root that the mount publishes at trust/roots; its chain can be revoked, retired or expired")
		return last, nil
	}
	return roots, nil
}

func caCommand() *cobra.Command {
	var issuer string
	var chain bool
	c := &cobra.Command{
		Use: "ca", Short: "Print the root CA certificates for trust stores", Args: cli.Positional(),
		Example: "  conclave pki ca > root.crt\n  conclave pki ca --chain --issuer intermediate",
		RunE: withMount(func(m *mount, _ []string) error {
			var out bundle
			if err := m.call("read", "issuer/"+cmp.Or(issuer, "default")+"/json", nil, &out); err != nil {
				return err
			}
			if len(out.Chain) == 0 {
				out.Chain = []string{out.Certificate}
			}
			if !chain {
				roots, err := m.roots(out.Chain, issuer != "")
				if err != nil {
					return err
				}
				out.Chain = roots
			}
			if c, err := pemtext.FirstCertificate(out.Chain[len(out.Chain)-1]); err == nil && !isRoot(c) {
				cli.Warn(m.Command, "the mount does not have the root CA certificate, so the chain ends with an intermediate")
			}
			text := string(joinPEM(out.Chain...))
			return cli.Show(m.Command, fields{"certificates": text}, pemText(text))
		}),
	}
	c.Flags().StringVar(&issuer, "issuer", "", "`name` or ID of the issuer (default: all issuers, or the default one with --chain)")
	c.Flags().BoolVar(&chain, "chain", false, "print the issuer and its whole chain")
	return c
}

type pemText string

func (t pemText) String() string { return string(t) }
