package access

import (
	"encoding/json"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// byMethod logs in by an auth method and makes its token the identity of the context.
func (l *login) byMethod(c *cobra.Command, config *client.Config, args []string) error {
	given, err := cli.ReadFields(c, args)
	if err != nil {
		return err
	}
	at := "auth/" + l.method
	if l.path != "" {
		at = "auth/" + strings.TrimPrefix(cli.TrimSlash(l.path), "auth/")
	}
	cli.ApplyTimeout(c, config)
	cluster, err := client.New(*config)
	if err != nil {
		return err
	}
	defer cluster.Close()
	cli.Spinner.Start("waiting for the cluster")
	if !cli.Interactive() {
		c.SetIn(unbuffered{c.InOrStdin()})
	}
	passcode, _ := given.Values["mfa_passcode"].(string)
	delete(given.Values, "mfa_passcode")
	token, err := l.exchange(c, cluster, at, given.Values)
	if required := token.GetMfaRequirement(); required != nil {
		token, err = completeMFA(c, cluster, required, passcode)
	}
	if err != nil {
		return err
	}
	config.Token = token.Token
	return nil
}

func (l *login) exchange(c *cobra.Command, cluster *client.Client, at string, fields map[string]any) (*conclavev1.LoginResponse, error) {
	if l.method == "oidc" {
		return loginByBrowser(c, cluster, at, fields)
	}
	if l.method == "aws" {
		var err error
		if fields, err = signAWS(c, fields); err != nil {
			return nil, err
		}
	}
	path := loginPath(at, fields)
	if l.method == "userpass" || l.method == "ldap" {
		if path == at+"/login" {
			return nil, cli.Usagef("the %s method requires username=NAME", l.method)
		}
		if fields["password"] == nil {
			password, err := cli.ReadSecret(c, "Password")
			if err != nil {
				return nil, err
			}
			fields["password"] = string(password)
		}
	}
	input, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	return cluster.Auth().Login(cli.IdempotentContext(c), &conclavev1.LoginRequest{Path: path, Input: input, AcceptMfa: true})
}

// loginPath takes the user name out of the fields: methods that have one want it in the path.
func loginPath(at string, fields map[string]any) string {
	path := at + "/login"
	if name, _ := fields["username"].(string); name != "" {
		path += "/" + name
	}
	delete(fields, "username")
	return path
}
