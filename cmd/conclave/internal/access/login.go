package access

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/mounttypes"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// LoginCommand returns "conclave login".
func LoginCommand() *cobra.Command {
	var l login
	c := &cobra.Command{
		Use:   "login [VALUE]...",
		Short: "Log in and save a context",
		Long: `Log in and save a context. A context is a private file that stores the cluster
addresses, the CA and your credentials for other commands. It learns the
cluster's other nodes, and uses them while its own addresses are unavailable.

Log in with a client certificate (--cert and --key), with an auth method
(--method), or with an invitation, a token or the console's URL, which the
command prompts for. The oidc method
opens a browser or shows a code. Other methods take their fields as arguments.

Commands renew a userpass, ldap or oidc login while you use it. At a terminal,
"conclave login" repeats that login; --method token prompts for a token instead.

If the login requires MFA, the command prompts for a passcode, or takes it from
the field mfa_passcode.

Settings that you omit are unchanged, and a new context starts with the current
cluster. Passing only --addr or --namespace keeps your credentials. With
--ca, a client certificate is kept if that cluster accepts it, as after a
failover.

If --addr is a URL, the command fetches the addresses and the cluster CA from
it, and you log in again. The system's trust store verifies the URL, unless you
pass --ca.`,
		Example: `  conclave login --addr https://vault.example.com:8200 --method oidc
  conclave login --addr n1.example,n2.example --ca ca.crt --cert alice.crt --key alice.key
  conclave login --context staging --addr s1.example --ca staging.crt    # prompts for a token
  conclave login --context emergency < root-token                        # same cluster, different identity
  conclave login --addr n2.example                                       # same identity, new address
  conclave login --method aws role=web header_value=conclave.example.com # uses the IAM identity
  conclave login --method oidc role=developer                            # opens a browser
  conclave login --method ldap username=alice                            # prompts for the password
  conclave login --method userpass username=alice                        # prompts for the password`,
		RunE: func(c *cobra.Command, args []string) error { return l.suggestURL(l.run(c, args)) },
	}
	f := c.Flags()
	f.StringSliceVar(&l.addresses, "addr", nil, "node addresses, as `host:port`, or the https URL of the cluster")
	f.StringVar(&l.ca, "ca", "", "CA certificate `file` of the cluster")
	f.StringVar(&l.certificate, "cert", "", "client certificate `file`")
	f.StringVar(&l.key, "key", "", "client key `file`")
	f.StringVar(&l.namespace, "namespace", "", "namespace to save in the context")
	f.StringVar(&l.method, "method", "", "auth method `type`: "+strings.Join(mounttypes.Methods, ", ")+", token")
	f.StringVar(&l.path, "path", "", "mount path under auth/ (default: the type)")
	return cli.WithIdempotencyKey(cli.WithYes(c))
}

type login struct {
	addresses                       []string
	ca, certificate, key, namespace string
	method, path                    string
}

func (l *login) run(c *cobra.Command, args []string) error {
	if slices.ContainsFunc(args, enrolltoken.IsInvitation) {
		return cli.Usagef("arguments are visible in the shell history and process list; run `conclave login`, and paste the invitation at the prompt")
	}
	if l.method == "" && (len(args) > 0 || l.path != "") {
		return cli.Usagef("key/value arguments require --method")
	}
	if l.method == "token" && (len(args) > 0 || l.path != "" || l.certificate != "") {
		return cli.Usagef("--method token reads a prompt or standard input, and takes no arguments, --path or --cert")
	}
	if (l.certificate == "") != (l.key == "") {
		return cli.Usagef("--cert and --key must be used together")
	}
	name := cli.ContextName(c)
	config, err := l.config(c, name)
	switch bare := l.method == "" && l.certificate == "" && !l.keeps(config); {
	case bare && err == nil && config.Login != nil && cli.Interactive():
		return l.repeat(c, name, config)
	case bare || l.method == "token":
		return l.byToken(c, name, config, err)
	case err != nil:
		return err
	case l.method == "":
		return l.finish(c, name, config, nil, nil)
	}
	if l.certificate == "" {
		config.Certificate, config.Key = nil, nil
	}
	path := "auth/" + strings.TrimPrefix(cli.TrimSlash(cmp.Or(l.path, l.method)), "auth/")
	return l.finish(c, name, config, &client.SavedLogin{Method: l.method, Path: path}, args)
}

// repeat keeps a client certificate, because the token can be bound to it.
func (l *login) repeat(c *cobra.Command, name string, config client.Config) error {
	how := config.Login
	text := "Logging in to " + config.Addresses[0] + " with " + how.Path
	if who := cmp.Or(how.Username, how.Role); who != "" {
		text += " as " + who
	}
	c.PrintErrln(cli.Printable(text) + ". For an invitation or a token, use --method token.")
	return l.finish(c, name, config, how, nil)
}

// byToken gets the error of login.config in noCluster, because an invitation names its own cluster.
func (l *login) byToken(c *cobra.Command, name string, config client.Config, noCluster error) error {
	if noCluster != nil && (len(l.addresses) > 0 || l.ca != "") {
		return noCluster
	}
	// A script's token goes first, and a person is spared the prompt.
	if cli.Interactive() && l.moveCertificate(c, name, &config) {
		return l.save(c, name, config, nil)
	}
	secret, err := cli.ReadToken(c, "Invitation or token")
	if secret == "" && !cli.Interactive() && l.moveCertificate(c, name, &config) {
		return l.save(c, name, config, nil)
	}
	if enrolltoken.IsInvitation(secret) {
		return acceptInvitation(c, name, secret)
	}
	if isPastedURL(c, secret) {
		return l.byConsoleURL(c, name, secret)
	}
	if errors.Is(err, cli.ErrSeveralTokens) {
		return err
	}
	if err := cmp.Or(noCluster, err); err != nil {
		return err
	}
	config.Certificate, config.Key, config.Token, config.Login = nil, nil, secret, nil
	return l.finish(c, name, config, nil, nil)
}

// finish logs in unless how is nil, and saves the context.
func (l *login) finish(c *cobra.Command, name string, config client.Config, how *client.SavedLogin, args []string) error {
	if l.certificate != "" || len(config.Certificate) == 0 {
		config.Enrollment = ""
	}
	if err := spareKey(c, name, config); err != nil {
		return err
	}
	if how != nil {
		given, err := cli.ReadFields(c, args)
		if err != nil {
			return err
		}
		config.Method, config.Role, config.Proof, config.Identity, config.TokenSource = "", "", nil, nil, nil
		if err := Authenticate(c, &config, *how, given.Values); err != nil {
			return err
		}
	}
	return l.save(c, name, config, how)
}

func (l *login) save(c *cobra.Command, name string, config client.Config, how *client.SavedLogin) error {
	file, err := keepLogin(c, name, config)
	switch {
	case err == nil:
	case how == nil || how.Method == "oidc":
		return err
	default:
		return cli.UndeliveredError{Err: err} // the proof may have been good for one login
	}
	return cli.Show(c, map[string]any{"context": file, "addresses": config.Addresses}, cli.Linef("Logged in. Saved the context to %s.", file))
}

func keepLogin(c *cobra.Command, name string, config client.Config) (file string, err error) {
	if err := cli.CheckContext(c, config); err != nil {
		return "", err
	}
	if file, err = client.WriteContext(name, config); err != nil {
		return "", err
	}
	learnNodes(c, file)
	return file, nil
}

// learnNodes sends the first request of a new context, whose addresses may fail before it is used.
func learnNodes(c *cobra.Command, file string) {
	config, err := client.ReadContext(file)
	if err != nil {
		return
	}
	cli.ApplyTimeout(c, &config)
	if cluster, err := client.New(config); err == nil {
		_, _ = cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
		_ = cluster.Close()
	}
}

// spareKey asks before somebody else takes the place of a key that may exist nowhere else, such as
// that of the first operator.
func spareKey(c *cobra.Command, name string, config client.Config) error {
	old, _ := client.ReadContext(name)
	holder := holderOf(old)
	if holder == "" || holder == holderOf(config) && bytes.Equal(old.CA, config.CA) {
		return nil
	}
	return cli.Confirm(c, "This replaces the key of %s in the context. Use --context NAME to keep both.", holder)
}

func holderOf(config client.Config) string {
	certificates, err := ca.ParseCertificates(config.Certificate)
	if err != nil {
		return ""
	}
	return certificates[0].Subject.CommonName
}

// keeps reports whether the flags change an existing login instead of making one.
func (l *login) keeps(config client.Config) bool {
	return (len(config.Certificate) > 0 || config.Token != "") && (len(l.addresses) > 0 || l.namespace != "")
}

// config is the context as it was, or else the cluster in use, with what the flags change. A new CA
// starts from nothing: it is another cluster, which must not see the identity of this one.
func (l *login) config(c *cobra.Command, name string) (client.Config, error) {
	config, err := client.ReadContext(name)
	if err != nil {
		config, _ = client.FromEnvironment() // the flags may hold all that is needed
		config.Certificate, config.Key, config.Token, config.Identity, config.TokenSource, config.Login = nil, nil, "", nil, nil, nil
		if kept := keptCluster(name); len(config.Addresses)+len(config.CA) == 0 && len(kept.CA) > 0 {
			config = kept
		}
	}
	previous := config
	if l.ca != "" || l.byURL() {
		config = client.Config{}
	}
	if len(l.addresses) > 0 {
		config.Addresses = l.addresses
	}
	if l.namespace != "" {
		config.Namespace = l.namespace
	}
	for content, file := range map[*client.PEM]string{&config.CA: l.ca, &config.Certificate: l.certificate, &config.Key: l.key} {
		if file == "" {
			continue
		}
		text, err := textfile.Read(file)
		if err != nil {
			return config, err
		}
		*content = text
	}
	if l.byURL() {
		if err := discover(c, &config); err != nil {
			return config, err
		}
		if l.namespace == "" && bytes.Equal(config.CA, previous.CA) {
			config.Namespace = previous.Namespace
		}
	}
	if len(config.Addresses) == 0 || len(config.CA) == 0 {
		return config, cli.Usagef("a new context requires --addr and --ca, or --addr with the https URL of the cluster%s", l.urlHint())
	}
	return config, nil
}
