package ssh

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// hostDirectory is the StateDirectory of the unit conclave-agent@ssh, so it outlasts a reboot.
const hostDirectory = "/var/lib/conclave-agent/ssh/trust"

// plainMount matches the paths that mean the same in a policy and in HCL.
var plainMount = lazyregexp.New(`^\w[\w.-]*(/\w[\w.-]*)*$`)

// userRole signs for the name that the caller has logged in with.
var userRole = map[string]any{
	"key_type": "ca", "allow_user_certificates": true, "ttl": "1h", "max_ttl": "1h", "denied_users": "root",
	"allowed_users": "{{identity.caller.name}}", "allowed_users_template": true,
	"default_user": "{{identity.caller.name}}", "default_user_template": true,
	"default_extensions": map[string]string{"permit-pty": "", "permit-port-forwarding": ""},
}

// setup is the result of "conclave ssh setup".
type setup struct {
	Mount       string   `json:"mount"`
	Role        string   `json:"role"`
	Policy      string   `json:"policy"`
	PublicKey   string   `json:"public_key"`
	Created     []string `json:"created"`
	Kept        []string `json:"kept"`
	AgentConfig string   `json:"agent_config"`
	SSHDConfig  string   `json:"sshd_config"`

	labels cli.MountLabels
}

func setupCommand() *cobra.Command {
	var mount string
	var labels cli.MountLabels
	c := &cobra.Command{
		Use: "setup", Short: "Create an SSH CA and a role for personal logins", Args: cli.Positional(),
		Long: `Create an SSH CA and a role for personal logins.

The role "user" signs certificates for one hour and for the caller's own login
name, never for root. The command also creates a policy for that role, and
prints the configuration for hosts. It keeps everything that already exists.`,
		Example: "  conclave ssh setup",
		RunE: func(c *cobra.Command, _ []string) error {
			if mount = cli.TrimSlash(mount); !plainMount.MatchString(mount) {
				return cli.Usagef("--mount must be a path of letters, digits and . _ -")
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			s := newSetup(mount)
			s.labels = labels
			if err := labels.Explain(s.apply(c.Context(), cluster)); err != nil {
				if len(s.Created) > 0 {
					return fmt.Errorf("created %s, and then failed; run the command again to continue: %w", strings.Join(s.Created, ", "), err)
				}
				return err
			}
			return cli.Show(c, s, s)
		},
	}
	labels.AddFlags(c)
	c.Flags().StringVar(&mount, "mount", defaultMount, "`path` of the SSH secrets engine")
	return c
}

func newSetup(mount string) *setup {
	return &setup{
		Mount: mount, Role: defaultRole, Policy: strings.ToLower(strings.ReplaceAll(mount, "/", "-")) + "-user", Created: []string{}, Kept: []string{},
		AgentConfig: fmt.Sprintf(`directory       = %q
allow_disk      = true
program_rereads = true
trust "user_ca.pub"  { paths = ["%s/public_keys"] }
trust "revoked_keys" { paths = ["%[2]s/krl"] }
`, hostDirectory, mount),
		SSHDConfig: fmt.Sprintf("TrustedUserCAKeys %s/user_ca.pub\nRevokedKeys %[1]s/revoked_keys\n", hostDirectory),
	}
}

func (s *setup) note(created bool, what string) {
	if created {
		s.Created = append(s.Created, what)
	} else {
		s.Kept = append(s.Kept, what)
	}
}

func (s *setup) apply(ctx context.Context, cluster *client.Client) error {
	mounts, err := cluster.Sys().ListMounts(ctx, new(conclavev1.ListMountsRequest))
	if err != nil {
		return err
	}
	at := slices.IndexFunc(mounts.Mounts, func(m *conclavev1.Mount) bool { return cli.TrimSlash(m.Path) == s.Mount })
	if at < 0 {
		_, err = cluster.Call(ctx, "write", "sys/mounts/"+s.Mount, map[string]string{"type": "ssh"})
	} else if found := mounts.Mounts[at].Type; found != "ssh" {
		err = fmt.Errorf("%s is a mount of type %s; choose another path with --mount", s.Mount, found)
	}
	if err != nil {
		return err
	}
	s.note(at < 0, "the mount "+s.Mount)
	if err := s.labels.Apply(ctx, cluster, s.Mount); err != nil {
		return err
	}

	// ensure returns the response of the read, or of the write if nothing is there yet.
	ensure := func(what, path string, input any) (json.RawMessage, error) {
		text, err := cluster.Call(ctx, "read", path, nil)
		missing := errors.Is(err, client.ErrNotFound)
		if missing {
			text, err = cluster.Call(ctx, "write", path, input)
		}
		if err == nil {
			s.note(missing, what)
		}
		return text, err
	}
	text, err := ensure("the CA", s.Mount+"/config/ca", map[string]string{"key_type": "ed25519"})
	if err != nil {
		return err
	}
	var ca struct {
		PublicKey string `json:"public_key"`
	}
	if err := json.Unmarshal(text, &ca); err != nil {
		return err
	}
	if _, err := cluster.Call(ctx, "read", s.Mount+"/public_key", nil); err != nil { // config/ca also returns a revoked key
		return err
	}
	s.PublicKey = strings.TrimSpace(ca.PublicKey)
	if _, err := ensure("the role "+s.Role, s.Mount+"/roles/"+s.Role, userRole); err != nil {
		return err
	}
	rule := fmt.Sprintf("path %q { capabilities = [\"update\"] }\n", s.Mount+"/sign/"+s.Role)
	_, err = ensure("the policy "+s.Policy, "sys/policies/acl/"+s.Policy, map[string]string{"policy": rule})
	return err
}

func (s *setup) String() string {
	var b strings.Builder
	if len(s.Created) > 0 {
		fmt.Fprintf(&b, "Created %s.\n", strings.Join(s.Created, ", "))
	}
	if len(s.Kept) > 0 {
		fmt.Fprintf(&b, "Kept without checking the settings: %s.\n", strings.Join(s.Kept, ", "))
	}
	indent := func(text string) string { return "  " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n  ") }
	command := "conclave ssh"
	if s.Mount != defaultMount {
		command += " --mount " + s.Mount
	}
	fmt.Fprintf(&b, `
The public key of the CA:

%s

On each host, put these lines and a cluster block into
/etc/conclave/agent/ssh.hcl, and run "systemctl enable --now conclave-agent@ssh":

%s

When both files exist, add these lines to sshd_config and reload sshd. It
rejects every key while the RevokedKeys file is missing.

%s

Give users the policy %s. They log in with "%s NAME@HOST".
`, indent(s.PublicKey), indent(s.AgentConfig), indent(s.SSHDConfig), s.Policy, command)
	return b.String()
}
