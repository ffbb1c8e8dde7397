package run

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// cacheOf returns the cache for a selection of secrets. Only the identity of a saved context has
// caches, so pods and CI jobs write none.
func cacheOf(c *cobra.Command, service *project.Selection, o agent.Options) *agent.Cache {
	config, err := cli.Config(c)
	if err != nil || config.Context == "" || service != nil && service.Preview != "" {
		return nil
	}
	saved, err := client.ReadContext(config.Context)
	directory, failure := client.CacheDirectory(config.Context)
	if err != nil || failure != nil || saved.Token != config.Token || saved.Method != config.Method || !bytes.Equal(saved.Key, config.Key) {
		return nil
	}
	authorities, err := ca.ParseCertificates(config.CA) // they change with a rotation, unlike their cluster
	if err != nil {
		return nil
	}
	selection := fmt.Appendf(nil, "%q %q %v %q %q", ca.ClusterOf(authorities[0]), config.Namespace, service, o.Paths, o.Mappings)
	if len(o.Only) > 0 { // it lacks the targets of the other variables
		selection = fmt.Appendf(selection, " %q", o.Only)
	}
	name := filepath.Join(directory, fmt.Sprintf("%.12x", sha256.Sum256(selection)))
	return &agent.Cache{File: name + ".age", KeyFile: name + ".key"}
}

// dropCaches deletes a cache after a denial or the deletion of a secret, and all caches of an
// identity that is no longer valid.
func dropCaches(o agent.Options, cause error) {
	var err error
	switch {
	case o.Cache == nil:
	case errors.Is(cause, client.ErrUnauthenticated):
		if _, missing := os.Stat(filepath.Dir(o.Cache.File)); missing == nil {
			err = os.RemoveAll(filepath.Dir(o.Cache.File))
		}
	case errors.Is(cause, client.ErrDenied), errors.Is(cause, client.ErrNotFound):
		err = o.Cache.Delete()
	}
	if err != nil {
		o.Log("failed to delete the cache: %v", err)
	}
}
