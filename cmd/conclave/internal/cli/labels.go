package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// MountLabels are the flags of a command that sets up a mount.
type MountLabels struct {
	Owner       string `json:"owner,omitempty"`
	Environment string `json:"environment,omitempty"`
}

// AddFlags adds --owner and --env.
func (l *MountLabels) AddFlags(c *cobra.Command) {
	c.Flags().StringVar(&l.Owner, "owner", "", "set the owner label of the mount, such as a `team`")
	c.Flags().StringVar(&l.Environment, "env", "", "set the `environment` label of the mount")
}

// Apply sets the labels that were given. Everything in the mount inherits them.
func (l MountLabels) Apply(ctx context.Context, cluster *client.Client, mount string) (err error) {
	if l != (MountLabels{}) {
		_, err = cluster.Call(ctx, "write", "sys/labels/"+mount, l)
	}
	return err
}

// Explain names the flags in an error about missing labels.
func (MountLabels) Explain(err error) error {
	if errors.Is(err, client.ErrLabelsMissing) {
		return fmt.Errorf("%w; specify --owner and --env", err)
	}
	return err
}
