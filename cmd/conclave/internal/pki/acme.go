package pki

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func acmeCommand() *cobra.Command {
	return cli.Group("acme", "Serve certificates to ACME clients such as certbot and Caddy", acmeEnableCommand(), acmeEABCommand())
}

func acmeEnableCommand() *cobra.Command {
	var address string
	c := &cobra.Command{
		Use: "enable", Short: "Enable the ACME server of a mount", Args: cli.Positional(),
		Long: `Enable the ACME server of a mount. This sets path in config/cluster and enabled
in config/acme, and changes no other setting. By default, each client needs a
key from "conclave pki acme eab".`,
		Example: "  conclave pki acme enable --url https://conclave.example.internal:8200",
		RunE: withMount(func(m *mount, _ []string) error {
			u, err := url.Parse(address)
			if err != nil || u.Scheme != "https" || u.Host == "" || "https://"+u.Host != strings.TrimSuffix(address, "/") {
				return cli.Usagef("--url must be the HTTPS address of the cluster without a path, such as https://conclave.example.internal:8200")
			}
			config, err := cli.Config(m.Command)
			if err != nil {
				return err
			}
			base := "https://" + u.Host + "/v1/" + strings.TrimPrefix(strings.Trim(config.Namespace, "/")+"/"+m.path, "/")
			if err := m.call("write", "config/cluster", fields{"path": base}, nil); err != nil {
				return err
			}
			if err := m.call("write", "config/acme", fields{"enabled": true}, nil); err != nil {
				return err
			}
			return cli.Show(m.Command, fields{"mount": m.path, "url": base},
				cli.Linef("Enabled ACME on %s. The directory of a role is:\n  %s/roles/ROLE/acme/directory", cli.Printable(m.path), cli.Printable(base)))
		}),
	}
	c.Flags().StringVar(&address, "url", "", "base `URL` at which ACME clients reach the HTTP API (required)")
	return c
}

func acmeEABCommand() *cobra.Command {
	return &cobra.Command{
		Use: "eab ROLE", Short: "Create a key that registers one ACME account for a role", Args: cli.Positional("ROLE"),
		Long: `Create a key for external account binding (EAB). It registers one ACME account
in the directory of the role. The key is shown only once.`,
		Example: "  conclave pki acme eab server\n  conclave pki acme eab server -o json",
		RunE: withMount(func(m *mount, args []string) error {
			if err := m.checkDirectory(args[0]); err != nil {
				return err
			}
			var out struct {
				Directory string `json:"directory_url"`
				ID        string `json:"id"`
				Key       string `json:"key"`
			}
			if err := m.call("write", "roles/"+args[0]+"/acme/new-eab", fields{}, &out); err != nil {
				return err
			}
			return cli.Show(m.Command, out, cli.Linef("directory_url  %s\nid             %s\nkey            %s", cli.Printable(out.Directory), out.ID, out.Key))
		}),
	}
}

// checkDirectory prevents a key for a mistyped role. The API would create it with a warning.
func (m *mount) checkDirectory(role string) error {
	var out struct {
		Status int
		Body   []byte
	}
	if err := m.call("read", "roles/"+role+"/acme/directory", nil, &out); err != nil || out.Status < http.StatusBadRequest {
		return err
	}
	var problem struct{ Detail string }
	_ = json.Unmarshal(out.Body, &problem) // the rest of the message is enough
	return fmt.Errorf("no key was created: %s; check the role's name, and see 'conclave pki acme enable --help'", cli.Printable(problem.Detail))
}
