package run

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/teamwords"
)

// selectService returns nil if the flags name the secrets. Then no project file or override is
// read.
func selectService(c *cobra.Command, o agent.Options) (*project.Selection, error) {
	if len(o.Paths)+len(o.Mappings)+len(o.Certificates) > 0 {
		if c.Flags().Changed("service") || c.Flags().Changed("env") {
			return nil, cli.Usagef("--service and --env cannot be combined with --path, --map or --certificate; add --path MOUNT/TEAM/NAME/ENV/config instead")
		}
		if len(o.Only) > 0 {
			return nil, cli.Usagef("--only selects variables of a service; with --path, use --map NAME=PATH#FIELD instead")
		}
		if c.Flags().Changed("preview") {
			return nil, cli.Usagef("--preview cannot be combined with --path, --map or --certificate; add --path MOUNT/TEAM/NAME/ENV/previews/PREVIEW instead")
		}
		return nil, nil
	}
	s, err := project.Select(c, project.ToRead)
	if errors.Is(err, project.ErrNoFile) {
		err = cli.Usagef("no secrets specified: run `conclave env init TEAM/NAME` in your checkout, or add --service TEAM/NAME or --path PATH")
	}
	return &s, err
}

// useService adds the variables of a service and the user's overrides. With the paths from a cache,
// it needs no cluster.
func useService(c *cobra.Command, cluster *client.Client, s project.Selection, cachedPaths []string, o *agent.Options) (err error) {
	if o.Overrides, err = s.Overrides(); err != nil {
		return err
	}
	text := s.String()
	if o.Paths = cachedPaths; len(cachedPaths) == 0 {
		e, err := s.Describe(c.Context(), cluster)
		if err != nil {
			return err
		}
		if e.Version == 0 && e.Unknown == "" && s.Preview == "" {
			return fmt.Errorf("%s has no variables yet; add some with `%s` or `%s`", s, s.Scope().Command("env set NAME"), s.Scope().Command("env import FILE"))
		}
		o.Paths = []string{e.Mount + "/" + e.Path}
		var inPreview []string
		if s.Preview != "" {
			p, err := s.FindPreview(c.Context(), cluster)
			if err != nil {
				return err
			}
			o.Paths, inPreview = []string{p.Path}, p.Variables
		}
		entries := slices.DeleteFunc(reference.Described(e, inPreview, o.Overrides).Entries, func(x *reference.Entry) bool {
			return len(o.Only) > 0 && !dotenv.MatchesAny(o.Only, x.Name)
		})
		if e.Unknown == "" {
			text += ", " + cli.Plural(len(entries), "variable") + describeDelivery(entries)
		}
	}
	if names := slices.Sorted(maps.Keys(o.Overrides)); len(names) == 1 {
		text += "; your override: " + names[0]
	} else if len(names) > 1 {
		text += "; your overrides: " + strings.Join(names, ", ")
	}
	o.Log("%s", text)
	return nil
}

// withTitles names the secrets of the service's team as the team does. The agent knows only their
// paths, such as that of the service's own variables.
func withTitles(log logger, s project.Selection, own string) logger {
	mount, _, _ := strings.CutLast(own, "/"+s.Service+"/"+s.Environment+"/")
	ofTeam := regexp.MustCompile(regexp.QuoteMeta(mount+"/"+path.Dir(s.Service)) + `/\S+`)
	return func(format string, args ...any) {
		log("%s", ofTeam.ReplaceAllStringFunc(fmt.Sprintf(format, args...), teamwords.Titles))
	}
}
