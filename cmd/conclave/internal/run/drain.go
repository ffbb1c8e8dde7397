package run

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/kubeprobe"
)

// drainFlags are set by the injector, for its annotation "drain" and a readiness probe.
type drainFlags struct {
	agent.Drain
	probe string
}

func (d *drainFlags) add(c *cobra.Command) {
	flags := c.Flags()
	flags.Var((*cli.ExactDuration)(&d.Time), "drain", "time between the creation of --drain-file and a restart in a turn")
	flags.StringVar(&d.File, "drain-file", "", "`file` that exists while the command must get no requests")
	flags.StringVar(&d.probe, "readiness-probe", "", "the container's readiness probe, as `JSON`")
	for _, name := range []string{"drain", "drain-file", "readiness-probe"} {
		cli.Must(flags.MarkHidden(name))
	}
}

func (d *drainFlags) read(o *agent.Options) error {
	if d.File == "" && d.probe == "" {
		return nil
	}
	o.Drain = &d.Drain
	if d.probe == "" {
		return nil
	}
	var probe kubeprobe.Probe
	if err := json.Unmarshal([]byte(d.probe), &probe); err != nil {
		return fmt.Errorf("invalid --readiness-probe: %w", err)
	}
	const endpointUpdate = 2 * time.Second
	d.Return = probe.Delay() + endpointUpdate
	d.Check = func(ctx context.Context) error { return probe.Run(ctx, os.Getenv(kubeprobe.PodIPVariable)) }
	return nil
}
