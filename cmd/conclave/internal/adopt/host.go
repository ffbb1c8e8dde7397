//go:build linux

package adopt

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/adopt"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/access"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// withHost adds the flags of all adopt commands, and prints the report of run.
func withHost(c *cobra.Command, run func(h *adopt.Host, args []string) (*adopt.Report, error)) *cobra.Command {
	h, login := new(adopt.Host), ""
	f := c.Flags()
	f.StringVar(&h.Service, "service", "", "the service, as `TEAM/NAME`")
	f.StringVarP(&h.Environment, "env", "e", "", "`name` of the environment")
	f.StringVar(&login, "login", "", "log in as `[METHOD:]USER` or with oidc:[PATH/]ROLE, and save nothing")
	f.StringVar(&h.Root, "root", "/", "keep Conclave's files in etc, run and var below this `directory`")
	if c.Name() == "adopt" { // the subcommands default to the server's only adoption
		cli.Must(c.MarkFlagRequired("service"))
		cli.Must(c.MarkFlagRequired("env"))
	}
	c.RunE = func(_ *cobra.Command, args []string) error {
		h.Log = func(format string, args ...any) {
			fmt.Fprintln(c.ErrOrStderr(), "conclave:", cli.Printable(fmt.Sprintf(format, args...)))
		}
		if err := h.Load(); err != nil {
			return err
		}
		if err := connect(c, h, login); err != nil {
			return err
		}
		defer h.Cluster.Close()
		if login != "" {
			_ = h.Cluster.KeepToken(c.Context()) // most commands finish within one TTL
			defer func() { _, _ = h.Cluster.Call(c.Context(), "write", "auth/token/revoke-self", nil) }()
		}
		r, err := run(h, args)
		if h.AsServer && errors.Is(err, client.ErrDenied) {
			return fmt.Errorf("%w\nThe command used this server's read-only identity; add --login with a team admin's name", err)
		}
		if err != nil || r == nil {
			return err
		}
		if c.Name() == "adopt" {
			r.Changed = new(h.Changed())
		}
		return show(c, r)
	}
	return c
}

// connect uses the server's own identity if root has no login, or with --token-file.
func connect(c *cobra.Command, h *adopt.Host, login string) error {
	config, err := cli.Config(c)
	own, missing := client.ReadContext(h.IdentityFile())
	fallback := missing == nil && cli.ContextName(c) == ""
	if c.Flags().Changed("token-file") || login == "" && fallback && (err != nil || !hasLogin(c, config)) {
		return connectAsServer(c, h, config.Addresses)
	}
	if fallback && (err != nil || len(config.Addresses) == 0) {
		config, err = own, nil
		cli.ApplyTimeout(c, &config)
	}
	if err != nil {
		return err
	}
	if config.Namespace != "" {
		return cli.Usagef("servers can enroll only in the root namespace; use an app there")
	}
	if login != "" {
		config = config.WithoutIdentity()
		config.Context = ""
		if err := logIn(c, &config, login); err != nil {
			return err
		}
	}
	h.Addresses, h.Wait = config.Addresses, config.Timeout
	h.Cluster, err = client.New(config)
	return err
}

// hasLogin tests the login only for status, which needs none.
func hasLogin(c *cobra.Command, config client.Config) bool {
	if config.Token+config.Method == "" && len(config.Certificate) == 0 && config.Identity == nil && config.TokenSource == nil {
		return false
	}
	if c.Name() != "status" {
		return true
	}
	cluster, err := cli.Connect(c)
	if err == nil {
		_, err = cluster.Services(c.Context(), "")
	}
	return !errors.Is(err, client.ErrUnauthenticated)
}

func connectAsServer(c *cobra.Command, h *adopt.Host, addresses []string) error {
	h.AsServer, h.Addresses = true, addresses
	h.Wait, _ = c.Flags().GetDuration("timeout")
	if c.Name() == "adopt" {
		if err := h.Join(c.Context(), func() (string, error) { return readToken(c) }); err != nil {
			return err
		}
	}
	config, err := client.ReadContext(h.IdentityFile())
	if err == nil {
		cli.ApplyTimeout(c, &config)
		h.Cluster, err = client.New(config)
	}
	return err
}

func readToken(c *cobra.Command) (string, error) {
	file, _ := c.Flags().GetString("token-file")
	if dryRun, _ := c.Flags().GetBool("dry-run"); dryRun {
		return "", errors.New("--dry-run does not enroll a server; use --login")
	} else if file == "" {
		return "", errors.New("add --token-file or --login")
	}
	return cli.ReadTokenFile(c, file)
}

func logIn(c *cobra.Command, config *client.Config, login string) error {
	mount, name, found := strings.Cut(login, ":")
	if !found {
		mount, name = "userpass", login
	}
	if mount == "oidc" {
		dir, role := path.Split(name)
		how := client.SavedLogin{Method: "oidc", Path: path.Join("auth", cmp.Or(dir, mount)), Role: role}
		return access.Authenticate(c, config, how, map[string]any{"skip_browser": "true"}) // not as root
	}
	fields := map[string]any{}
	if cli.Interactive() {
		c.PrintErrf("Logging in as %s. The login is not saved.\n", cli.Printable(name))
	} else {
		input, err := cli.ReadBytes(c, "-")
		if err != nil {
			return err
		}
		password, passcode, _ := strings.Cut(string(input), "\n")
		fields["password"] = strings.TrimRight(password, "\r")
		if passcode = strings.TrimSpace(passcode); passcode != "" {
			fields["passcode"], fields["mfa_passcode"] = passcode, passcode
		}
	}
	how := client.SavedLogin{Method: "userpass", Path: "auth/" + mount, Username: name}
	if mount == "ldap" { // an anonymous caller cannot read a mount's type
		how.Method = mount
		delete(fields, "passcode")
	}
	return access.Authenticate(c, config, how, fields)
}

func readValue(c *cobra.Command, question string) ([]byte, error) {
	if cli.Interactive() {
		return cli.PromptValue(c, question, "pass @FILE as SOURCE")
	}
	return cli.ReadBytes(c, "-")
}

// lines are texts that can contain names from other users' files.
type lines []string

func (l lines) String() string {
	var b strings.Builder
	for _, line := range l {
		b.WriteString(cli.Printable(line) + "\n")
	}
	return b.String()
}

func show(c *cobra.Command, r *adopt.Report) error {
	r.Done, r.Remaining = append([]string{}, r.Done...), append([]string{}, r.Remaining...)
	if len(r.Remaining) == 0 {
		return cli.Show(c, r, lines(r.Done))
	}
	return cmp.Or[error](cli.Show(c, r, cli.Sections{lines(r.Done), append(lines{"Remaining:"}, r.Remaining...)}), cli.WorkRemains)
}
