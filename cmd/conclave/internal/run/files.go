package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// mayHaveFiles reports whether the command gets variables of a service, which can be files.
func mayHaveFiles(o *agent.Options) bool {
	paths := slices.Clone(o.Paths)
	for _, m := range o.Mappings {
		paths = append(paths, m.Path)
	}
	return len(paths) == 0 || slices.ContainsFunc(paths, func(path string) bool {
		return reference.ScopeOf(path) != reference.Scope{} || strings.Contains(path, "/previews/")
	})
}

// describeDelivery continues the sentence that counts a service's variables.
func describeDelivery(entries []*reference.Entry) (text string) {
	files := 0
	for _, x := range entries {
		if x.Is(reference.FromOverride) {
			continue
		}
		if x.File {
			files++
		}
		if !x.Is(reference.FromPreview) && strings.Contains(x.Info.GetFrom(), "/creds/") {
			text = "; its leases end with this command"
		}
	}
	if files == 1 {
		return ", 1 as a file" + text
	} else if files > 1 {
		return fmt.Sprintf(", %d as files%s", files, text)
	}
	return text
}

// runAskingForDisk is agent.Run that asks before the first use of the disk, and remembers a yes.
func runAskingForDisk(c *cobra.Command, cluster *client.Client, o agent.Options) (int, error) {
	beside, homeless := client.ContextFile("")
	consent := filepath.Join(filepath.Dir(beside), "allow-disk")
	if _, err := os.Stat(consent); cmp.Or(homeless, err) == nil {
		o.AllowDisk = true
	}
	code, err := agent.Run(c.Context(), cluster, o)
	if !errors.Is(err, agent.ErrNoTmpfs) || !cli.MayAsk(c) || homeless != nil {
		return code, err
	}
	cli.Spinner.Stop()
	if o.AllowDisk, _ = cli.AskYesNo(c, "Some variables are files, and this machine has no tmpfs to keep them in memory.\n"+
		"From now on, write them to a private temporary directory while a command runs?"); !o.AllowDisk {
		return code, err
	}
	if err := cmp.Or(private.MkdirAll(filepath.Dir(consent)), private.Replace(consent, nil)); err != nil {
		o.Log("failed to save your answer: %v", err)
	}
	return agent.Run(c.Context(), cluster, o)
}
