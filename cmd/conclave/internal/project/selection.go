package project

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const defaultEnvironment = "dev"

var environmentName = lazyregexp.New(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?$`)

// Selection is an environment of a service.
type Selection struct {
	Service, Environment string
	// Preview is empty for the environment itself.
	Preview string
	cluster string
}

// String returns "TEAM/NAME (ENVIRONMENT)" or "TEAM/NAME (ENVIRONMENT, preview NAME)".
func (s Selection) String() string {
	if s.Preview != "" {
		return s.Service + " (" + s.Environment + ", preview " + s.Preview + ")"
	}
	return s.Service + " (" + s.Environment + ")"
}

// Scope is for the commands that a message suggests.
func (s Selection) Scope() advice.Scope { return advice.For(s.Service, s.Environment, s.Preview) }

// Name is a flag that rejects an empty or a second value, either of which would silently select
// something else.
type Name string

func (n *Name) String() string { return string(*n) }

// Type implements pflag.Value.
func (*Name) Type() string { return "string" }

// Set implements pflag.Value.
func (n *Name) Set(text string) error {
	if text == "" || *n != "" && string(*n) != text {
		return errors.New("this command takes exactly one name")
	}
	*n = Name(text)
	return nil
}

// Names is a flag that can be repeated. It rejects an empty value, and keeps each name once.
type Names []string

func (n *Names) String() string { return strings.Join(*n, ",") }

// Type implements pflag.Value.
func (*Names) Type() string { return "string" }

// Set implements pflag.Value.
func (n *Names) Set(text string) error {
	for name := range strings.SplitSeq(text, ",") {
		if name == "" {
			return errors.New("specify a name")
		}
		if !slices.Contains(*n, name) {
			*n = append(*n, name)
		}
	}
	return nil
}

// AddServiceFlag adds --service.
func AddServiceFlag(c *cobra.Command) {
	c.Flags().VarP(new(Name), "service", "a", "service, as `TEAM/NAME` (default: from "+FileName+")")
}

// AddFlags adds --service and --env.
func AddFlags(c *cobra.Command) {
	AddServiceFlag(c)
	c.Flags().VarP(new(Name), "env", "e", "`name` of the environment (default dev)")
}

// AddPluralFlags is AddFlags for a command that works on each of several environments.
func AddPluralFlags(c *cobra.Command) {
	AddServiceFlag(c)
	c.Flags().VarP(new(Names), "env", "e", "`name` of the environment; can be repeated (default dev)")
}

// FlagEnvironments returns those that --env names.
func FlagEnvironments(c *cobra.Command) []string {
	switch value := c.Flag("env").Value.(type) {
	case *Names:
		return *value
	case *Name:
		if *value != "" {
			return []string{value.String()}
		}
	}
	return nil
}

// Use says what a command does with its selection.
type Use bool

// Only a command that changes nothing takes its environment and preview from CONCLAVE_ENV and
// CONCLAVE_PREVIEW, because a forgotten variable must not direct a write to production.
const (
	ToRead  Use = true
	ToWrite Use = false
)

// fromVariable returns the value of a variable that stands in for an absent flag, or else the
// default. It rejects a write that the variable would direct elsewhere.
func fromVariable(c *cobra.Command, use Use, flag, variable, byDefault string) (string, error) {
	value := cmp.Or(os.Getenv(variable), byDefault)
	if c.Flag(flag) == nil {
		return byDefault, nil
	}
	if use == ToWrite && value != byDefault {
		return "", cli.Usagef("%s does not select what a command changes; add --%s %s, or unset the variable", variable, flag, cli.Printable(value))
	}
	return value, nil
}

// ignoresPreview reports whether a command without --preview would use an unnamed environment in
// place of the preview in CONCLAVE_PREVIEW.
func ignoresPreview(c *cobra.Command) bool {
	if c.Flag("preview") != nil || c.Name() == "init" {
		return false
	}
	return os.Getenv("CONCLAVE_PREVIEW") != "" && len(FlagEnvironments(c)) == 0
}

// Select takes each part from the flags, or else CONCLAVE_SERVICE, or else CONCLAVE_ENV and
// CONCLAVE_PREVIEW, or else the project file once the user has confirmed it. Of several
// environments, it returns the first.
func Select(c *cobra.Command, use Use) (s Selection, err error) {
	s.Service, _ = c.Flags().GetString("service")
	if named := FlagEnvironments(c); len(named) > 0 {
		s.Environment = named[0]
	}
	if s.Preview, _ = c.Flags().GetString("preview"); s.Preview == "" {
		s.Preview, err = fromVariable(c, use, "preview", "CONCLAVE_PREVIEW", "")
	}
	if err := cmp.Or(err, CheckPreview(s.Preview)); err != nil {
		return s, err
	}
	config, err := cli.Config(c)
	if err != nil && os.Getenv("CONCLAVE_SERVICE") != "" {
		return s, err
	}
	if own := config.Service; own != nil && (s.Service == "" || s.Service == path.Dir(own.App)) {
		s.Service, s.Environment = path.Dir(own.App), cmp.Or(s.Environment, path.Base(own.App))
	}
	if s.Environment == "" && c.Name() != "init" { // its --env names new environments
		if s.Environment, err = fromVariable(c, use, "env", "CONCLAVE_ENV", defaultEnvironment); err != nil {
			return s, err
		}
	}
	if use == ToWrite && ignoresPreview(c) {
		return s, cli.Usagef("this command cannot change the preview in CONCLAVE_PREVIEW; to change an environment, add --env")
	}
	s.Environment = cmp.Or(s.Environment, defaultEnvironment)
	if s.Service != "" {
		s.cluster, err = clusterOf(c)
		return s, cmp.Or(CheckService(s.Service), err)
	}
	f, err := Find(c)
	if err != nil {
		return s, err
	}
	if s.cluster, err = clusterOf(c); err != nil {
		return s, err
	}
	s.Service = f.Service
	return s, f.confirm(c, s.cluster)
}

// Describe returns the location and the variable names of the selected environment.
func (s Selection) Describe(ctx context.Context, cluster *client.Client) (*conclavev1.ServiceEnvironment, error) {
	service, err := cluster.Service(ctx, s.Service)
	if err != nil {
		return nil, err
	}
	return Environment(ctx, cluster, service, s.Environment)
}

// Environment returns one environment of a service.
func Environment(ctx context.Context, cluster *client.Client, service *conclavev1.ServiceVariables, name string) (*conclavev1.ServiceEnvironment, error) {
	if i := slices.Index(Environments(service), name); i >= 0 {
		e := service.Environments[i]
		cli.NameSecret(e.Mount+"/"+e.Path, Selection{Service: service.Owner + "/" + service.Name, Environment: name}.String())
		return e, nil
	}
	id := service.Owner + "/" + service.Name
	err := fmt.Errorf("%s has no environment %q; use one of %s", id, name, strings.Join(Environments(service), ", "))
	if !environmentName.MatchString(name) {
		return nil, err
	}
	return nil, fmt.Errorf("%w. If it is missing, %s", err, advice.AddEnvironment(id, name, TeamLacks(ctx, cluster, service.Owner, name)))
}

// TeamLacks reports whether the caller sees a team that does not have an environment.
func TeamLacks(ctx context.Context, cluster *client.Client, team, environment string) bool {
	all := new(conclavev1.ListTeamsResponse)
	_ = cli.Request(ctx, cluster, "read", "sys/teams", new(conclavev1.Nothing), all) // it only selects advice
	return slices.ContainsFunc(all.Teams, func(t *conclavev1.Team) bool {
		return t.Name == team && !slices.ContainsFunc(t.Environments, func(e *conclavev1.TeamEnvironment) bool { return e.Name == environment })
	})
}

// Environments returns the names of a service's environments.
func Environments(service *conclavev1.ServiceVariables) (names []string) {
	for _, e := range service.GetEnvironments() {
		names = append(names, e.Name)
	}
	return names
}
