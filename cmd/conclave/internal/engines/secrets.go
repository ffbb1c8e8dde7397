package engines

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/mounttypes"
)

// SecretsCommand manages mounts with the arguments of "vault secrets".
func SecretsCommand() *cobra.Command {
	disable := mountDisable()
	disable.Example = "  conclave secrets disable team"
	c := cli.Group("secrets", `Use "conclave mount" with Vault's syntax`, secretsEnable(), disable, mountList(), mountTune("secrets"))
	group := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 0 { // Doppler and Infisical list the variables
			return cli.Usagef("to list variables, see `conclave env list --help`")
		}
		return group(c, args)
	}
	return c
}

// mountSettings are the flags that enable and tune have in common.
type mountSettings struct {
	description, version string
	defaultTTL, maxTTL   cli.Duration
}

func (s *mountSettings) register(c *cobra.Command, versionUsage string) {
	f := c.Flags()
	f.StringVar(&s.description, "description", "", "human-readable description")
	f.StringVar(&s.version, "version", "", versionUsage)
	f.Var(&s.defaultTTL, "default-lease-ttl", "default TTL of the engine's leases; 0s means the system default")
	f.Var(&s.maxTTL, "max-lease-ttl", "maximum TTL of the engine's leases; 0s means the system default")
}

// leases returns the TTLs that were given, as fields of a mount's configuration.
func (s *mountSettings) leases(c *cobra.Command) map[string]any {
	config := map[string]any{}
	for flag, ttl := range map[string]cli.Duration{"default-lease-ttl": s.defaultTTL, "max-lease-ttl": s.maxTTL} {
		if c.Flags().Changed(flag) {
			config[strings.ReplaceAll(flag, "-", "_")] = ttl.Seconds()
		}
	}
	return config
}

// otherEngines returns the types of engines, and a line of help for each. It omits KV, whose
// versions each command names in its own way.
func otherEngines() (types []string, help string) {
	for _, e := range mounttypes.Engines {
		if e.Type != "kv" && e.Type != "kv-v1" {
			types, help = append(types, e.Type), help+fmt.Sprintf("\n  %-9s %s", e.Type, e.Summary)
		}
	}
	return types, help
}

func secretsEnable() *cobra.Command {
	types, help := otherEngines()
	var s mountSettings
	var m conclavev1.Mount
	c := &cobra.Command{
		Use: "enable TYPE", Short: "Enable a secrets engine", Args: cli.Positional("TYPE"), ValidArgs: append([]string{"kv-v2", "kv"}, types...),
		Long: `Enable a secrets engine.

TYPE is one of:
  kv-v2     key/value secrets with versions and metadata
  kv        key/value secrets; as in Vault, unversioned without --version 2` + help,
		Example: `  conclave secrets enable kv-v2 --path team --require owner
  conclave secrets enable database --default-lease-ttl 1h`,
		RunE: func(c *cobra.Command, args []string) error {
			input := map[string]any{"type": args[0], "description": s.description, "required_metadata": m.RequiredMetadata, "config": s.leases(c)}
			m.Path, m.Type = cli.TrimSlash(cmp.Or(m.Path, args[0])), args[0]
			switch {
			case s.version != "" && m.Type != "kv":
				return cli.Usagef("--version applies only to the type kv")
			case m.Type == "kv-v2", s.version == "2":
				m.Type = "kv"
			case m.Type == "kv", m.Type == "generic":
				m.Type = "kv-v1"
			}
			if s.version != "" {
				input["options"] = map[string]string{"version": s.version}
			}
			if err := cli.Call(c, "write", "sys/mounts/"+m.Path, input, nil); err != nil {
				return err
			}
			m.Description = s.description
			return showEnabled(c, &m)
		},
	}
	s.register(c, "`version` of the kv engine: 1 or 2 (default 1)")
	c.Flags().StringVar(&m.Path, "path", "", "mount path (default: the type)")
	requireFlag(c, &m)
	return c
}

func mountTune(parent string) *cobra.Command {
	var s mountSettings
	c := &cobra.Command{
		Use: "tune PATH", Short: "Change the settings of a secrets engine", Args: cli.Positional("PATH"), ValidArgsFunction: completeMounts,
		Long: `Change the settings of a secrets engine. Settings that you omit are unchanged.
To see the current settings, run "conclave read sys/mounts/PATH/tune".`,
		Example: "  conclave " + parent + " tune database --default-lease-ttl 1h --max-lease-ttl 1d",
		RunE: func(c *cobra.Command, args []string) error {
			input, path := s.leases(c), cli.TrimSlash(args[0])
			if c.Flags().Changed("description") {
				input["description"] = s.description
			}
			if s.version != "" {
				input["options"] = map[string]string{"version": s.version}
			}
			if len(input) == 0 {
				return cli.Usagef("no changes given; specify a flag such as --default-lease-ttl")
			}
			if err := cli.Call(c, "write", "sys/mounts/"+path+"/tune", input, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"path": path}, cli.Linef("Tuned the secrets engine at %s/.", cli.Printable(path)))
		},
	}
	s.register(c, "upgrade an unversioned kv mount to this `version`: 2")
	return c
}
