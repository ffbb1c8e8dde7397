// Package pki has the commands for the PKI secrets engine.
package pki

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// Command returns "conclave pki".
func Command() *cobra.Command {
	c := cli.Group("pki", "Set up a CA, and issue, list and revoke TLS certificates", setupCommand(), issueCommand(), listCommand(), revokeCommand(), caCommand(), acmeCommand())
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

// call prints the warnings of the response. Out may be nil.
func (m *mount) call(verb, inside string, in fields, out any) (err error) {
	request := &conclavev1.CallRequest{Verb: verb, Path: m.path + "/" + inside}
	if in != nil {
		if request.Input, err = json.Marshal(in); err != nil {
			return err
		}
	}
	r, err := m.cluster.Generic().Call(m.Context(), request)
	if err != nil {
		return err
	}
	if cli.ShowWarnings(m.Command, r); out == nil || len(r.Output) == 0 {
		return nil
	}
	return json.Unmarshal(r.Output, out)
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

func caCommand() *cobra.Command {
	var issuer string
	var chain bool
	c := &cobra.Command{
		Use: "ca", Short: "Print the root CA certificate for trust stores", Args: cli.Positional(),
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
				out.Chain = out.Chain[len(out.Chain)-1:]
			}
			if c, err := parseCertificate(out.Chain[len(out.Chain)-1]); err == nil && !isRoot(c) {
				cli.Warn(m.Command, "the mount does not have the root CA certificate, so the chain ends with an intermediate")
			}
			text := string(joinPEM(out.Chain...))
			return cli.Show(m.Command, fields{"certificates": text}, pemText(text))
		}),
	}
	c.Flags().StringVar(&issuer, "issuer", "", "`name` or ID of the issuer (default: the mount's default issuer)")
	c.Flags().BoolVar(&chain, "chain", false, "print the issuer and its whole chain")
	return c
}

type pemText string

func (t pemText) String() string { return string(t) }
