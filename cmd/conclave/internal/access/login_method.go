package access

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
)

// Authenticate logs in with an auth method, and sets the Token and Login of config. The fields
// take precedence over how. It prompts for a missing password, and for second factors.
func Authenticate(c *cobra.Command, config *client.Config, how client.SavedLogin, given map[string]any) error {
	fields := map[string]any{}
	maps.Copy(fields, given)
	for name, saved := range map[string]*string{"username": &how.Username, "role": &how.Role, "port": &how.Port} {
		if text, ok := fields[name].(string); ok {
			*saved = text
		} else if *saved != "" {
			fields[name] = *saved
		}
	}
	config.Token, config.Login = "", nil
	cli.ApplyTimeout(c, config)
	cluster, err := client.New(*config)
	if err != nil {
		return err
	}
	defer cluster.Close()
	cli.Spinner.Start("waiting for the cluster")
	defer cli.Spinner.Stop()
	passcode, _ := fields["mfa_passcode"].(string)
	delete(fields, "mfa_passcode")
	token, err := exchange(c, cluster, how.Method, how.Path, fields)
	if required := token.GetMfaRequirement(); required != nil {
		token, err = completeMFA(c, cluster, required, passcode)
	}
	if err != nil {
		return err
	}
	config.Token, config.Login = token.Token, remember(how, token)
	return nil
}

// remember returns nil for the methods of machines, which a prompt could not repeat.
func remember(how client.SavedLogin, token *conclavev1.LoginResponse) *client.SavedLogin {
	if !usesPassword(how.Method) && how.Method != "oidc" {
		return nil
	}
	how.Time, how.TTLSeconds = time.Now(), token.TtlSeconds
	if !token.Renewable || token.NumUses > 0 { // a renewal would spend uses
		how.TTLSeconds = 0
	}
	return &how
}

func usesPassword(method string) bool { return method == "userpass" || method == "ldap" }

func exchange(c *cobra.Command, cluster *client.Client, method, at string, fields map[string]any) (*conclavev1.LoginResponse, error) {
	if method == "oidc" {
		return loginByBrowser(c, cluster, at, fields)
	}
	if method == "aws" {
		var err error
		if fields, err = signAWS(c, fields); err != nil {
			return nil, err
		}
	}
	path := loginPath(at, fields)
	if usesPassword(method) {
		if path == at+"/login" {
			return nil, cli.Usagef("the %s method requires username=NAME", method)
		}
		if fields["password"] == nil {
			return loginWithPrompts(c, cluster, method, path, fields)
		}
	}
	return sendLogin(c, cluster, path, fields)
}

func sendLogin(c *cobra.Command, cluster *client.Client, path string, fields map[string]any) (*conclavev1.LoginResponse, error) {
	input, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	return cluster.Auth().Login(cli.IdempotentContext(c), &conclavev1.LoginRequest{Path: path, Input: input, AcceptMfa: true})
}

// loginWithPrompts asks a person for a userpass passcode in advance, because the server does not
// reveal who needs one, and an attempt without it counts toward a lockout. A script may answer only
// the prompt for the password, so it is asked for a passcode only after that attempt has failed.
func loginWithPrompts(c *cobra.Command, cluster *client.Client, method, path string, fields map[string]any) (*conclavev1.LoginResponse, error) {
	password, err := cli.ReadSecret(c, "Password")
	if err != nil {
		return nil, err
	}
	if enrolltoken.IsInvitation(string(password)) {
		return nil, cli.Usagef("that is an invitation; paste it into `conclave login --method token`")
	}
	fields["password"] = string(password)
	if method != "userpass" || fields["passcode"] != nil || !cli.Interactive() {
		return sendLogin(c, cluster, path, fields)
	}
	var rejected error
	if !cli.MayAsk(c) {
		token, err := sendLogin(c, cluster, path, fields)
		if !errors.Is(err, client.ErrUnauthenticated) {
			return token, err
		}
		rejected = err
	}
	passcode, err := cli.PromptSecret(c, "Passcode, or Enter if none", "")
	switch {
	case len(passcode) > 0:
		fields["passcode"] = string(passcode)
	case rejected != nil || err != nil:
		return nil, cmp.Or(rejected, err)
	}
	return sendLogin(c, cluster, path, fields)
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
