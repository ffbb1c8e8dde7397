package project

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// AddPreviewFlag adds --preview.
func AddPreviewFlag(c *cobra.Command) *cobra.Command {
	c.Flags().Var(new(Name), "preview", "`name` of a preview of the environment, such as pr-42")
	return c
}

// CheckPreview rejects a name that would select another route, such as that of a Git branch.
func CheckPreview(name string) error {
	if strings.ContainsAny(name, "/?#") || strings.HasPrefix(name, ".") {
		return cli.Usagef("the name of a preview must have only letters, digits and - _ . such as pr-42")
	}
	return nil
}

// FindPreview fails if the selected preview is missing, so that nothing uses its parent instead.
func (s Selection) FindPreview(ctx context.Context, cluster *client.Client) (*conclavev1.Preview, error) {
	all, err := cluster.Previews(ctx, s.Service, s.Environment)
	if err != nil {
		return nil, err
	}
	for _, p := range all.Previews {
		if p.Name == s.Preview {
			return p, nil
		}
	}
	if all.Hidden > 0 {
		return nil, fmt.Errorf("%s does not exist, or you cannot read it; see `%s`", s, advice.For(s.Service, s.Environment, "").Command("env previews"))
	}
	return nil, &client.Error{Reason: client.ErrNotFound, Message: s.String() + " does not exist or has expired; create it with `" + s.Scope().Command("env set NAME") + "`"}
}
