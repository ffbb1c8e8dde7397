//go:build linux

package node

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofrs/flock"
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// publishDev writes the context of a dev cluster, and beside it what --env prints.
func publishDev(name string, config client.Config, dir, vault string) error {
	authority := filepath.Join(dir, "ca.crt")
	if err := os.WriteFile(authority, config.CA, 0o644); err != nil {
		return err
	}
	exports := fmt.Sprintf("export CONCLAVE_CONTEXT=%s\nexport VAULT_ADDR=%s\nexport VAULT_CACERT=%s\n",
		name, vault, advice.Quote(authority))
	if err := os.WriteFile(exportsFile(name), []byte(exports), 0o600); err != nil {
		return err
	}
	_, err := client.WriteContext(name, config)
	return err
}

func exportsFile(name string) string {
	file, _ := client.ContextFile(name) // reading or writing the context reports that error
	return strings.TrimSuffix(file, ".json") + ".env"
}

func devEnv(c *cobra.Command) error {
	name := cmp.Or(c.Flag("context").Value.String(), cli.DevContext)
	exports, err := textfile.MaxDocument.ReadFile(exportsFile(name))
	if err != nil || !devRuns(c, name) {
		others, _ := client.ListContexts()
		for _, other := range others {
			if other != name && strings.HasPrefix(other, cli.DevContext) && devRuns(c, other) {
				return fmt.Errorf("no dev cluster has the context %s; for the one that is running, add --context %s", name, other)
			}
		}
		return fmt.Errorf("no dev cluster is running; start one with `%s dev`", program())
	}
	_, err = c.OutOrStdout().Write(exports)
	return err
}

// devRuns tells a running cluster from a context that one has left behind when it was killed.
func devRuns(c *cobra.Command, name string) bool {
	config, err := client.ReadContext(name)
	return err == nil && cli.CheckContext(c, config) == nil
}

// claimDevContext takes the first name that no other running dev cluster has, until forget.
func claimDevContext(c *cobra.Command, cluster string) (name string, forget func(), err error) {
	for n := 1; ; n++ {
		if name = cli.DevContext; n > 1 {
			name = fmt.Sprintf("%s-%d", cli.DevContext, n)
		}
		if _, err := client.ContextFile(name); err != nil {
			return "", nil, err
		}
		lock, err := lockFile(exportsFile(name))
		if err == nil && lock == nil {
			continue
		}
		if err != nil {
			return "", nil, fmt.Errorf("cannot save the context %s: %w", name, err)
		}
		// A login can save a context of this name without the lock. A context of this cluster is
		// one that it left behind when it was killed.
		if config, _ := client.ReadContext(name); config.Cluster != cluster && devRuns(c, name) {
			_ = lock.Close()
			continue
		}
		return name, func() {
			_ = client.RemoveContext(name)
			_ = os.Remove(lock.Path())
			_ = lock.Close()
		}, nil
	}
}

// lockFile creates and locks a file, which its holder may delete. It returns nil if another process
// has the lock.
func lockFile(name string) (*flock.Flock, error) {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return nil, err
	}
	for {
		f := flock.New(name, flock.SetFlag(os.O_CREATE|os.O_RDWR))
		if ok, err := f.TryLock(); !ok {
			return nil, err
		}
		locked, err := f.Stat()
		if err != nil {
			_ = f.Close()
			return nil, err
		}
		if current, err := os.Stat(name); err == nil && os.SameFile(locked, current) {
			return f, nil
		}
		_ = f.Close() // the previous holder has deleted it
	}
}
