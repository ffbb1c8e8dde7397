package project

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// clusterOf identifies the cluster and namespace of a command.
func clusterOf(c *cobra.Command) (string, error) {
	config, err := cli.Config(c)
	name := "cluster " + cmp.Or(config.Cluster, strings.Join(slices.Sorted(slices.Values(config.Addresses)), ","))
	if config.Namespace != "" {
		name += ", namespace " + config.Namespace
	}
	return name, err
}

// savedAt returns a file in the user's configuration. Each key has its own, so that commands in
// different checkouts do not overwrite each other.
func savedAt(kind string, key ...string) (string, error) {
	beside, err := client.ContextFile("")
	sum := sha256.Sum256([]byte(strings.Join(key, "\x00")))
	return filepath.Join(filepath.Dir(beside), kind, fmt.Sprintf("%x.json", sum[:16])), err
}

func save(file string, value any) error {
	var b bytes.Buffer
	if err := cmp.Or(plainjson.Write(&b, value, "  "), os.MkdirAll(filepath.Dir(file), 0o700)); err != nil {
		return err
	}
	return private.Replace(file, b.Bytes())
}

// binding is a user's confirmation of a project file.
type binding struct {
	Directory string `json:"directory"`
	Cluster   string `json:"cluster"`
	Service   string `json:"service"`
}

// Bind remembers that the user has confirmed the file for the command's cluster.
func (f File) Bind(c *cobra.Command) error {
	cluster, err := clusterOf(c)
	if err != nil {
		return err
	}
	file, err := savedAt("projects", f.Dir, cluster)
	if err != nil {
		return err
	}
	return save(file, binding{f.Dir, cluster, f.Service})
}

// confirm asks at first use. --yes is no answer, because its user has not seen the service.
func (f File) confirm(c *cobra.Command, cluster string) error {
	if file, err := savedAt("projects", f.Dir, cluster); err == nil {
		var saved binding
		if text, err := textfile.Read(file); err == nil && json.Unmarshal(text, &saved) == nil && saved.Service == f.Service {
			return nil
		}
	}
	if !cli.Interactive() {
		return cli.Usagef("%s names %s, which you have not confirmed for this checkout and cluster; add --service %[2]s, or run `%s` once",
			cli.Printable(f.Path()), f.Service, cli.CommandLine(c, "env init "+advice.Quote(f.Service)))
	}
	if yes, _ := cli.AskYesNo(c, cli.Printable(fmt.Sprintf("Use the variables of %s (%s) in %s?", f.Service, cluster, f.Dir))); !yes {
		return errors.New("the project file was not confirmed; select another service with --service")
	}
	return f.Bind(c)
}

// OverridesFile returns where the user's overrides are stored.
func (s Selection) OverridesFile() (string, error) {
	return savedAt("overrides", s.cluster, s.Service, s.Environment)
}

// Overrides returns the user's own values. An account without a usable home directory has none.
func (s Selection) Overrides() (map[string]string, error) {
	values := map[string]string{}
	file, homeless := s.OverridesFile()
	if _, err := os.Stat(filepath.Dir(file)); homeless != nil || err != nil {
		return values, nil
	}
	text, err := textfile.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return values, nil
	case err != nil:
		return nil, err
	case object.Check(text) != nil || json.Unmarshal(text, &values) != nil:
		return nil, fmt.Errorf("your overrides in %s are not a JSON object of strings; fix or remove the file", file)
	}
	return values, nil
}

// SaveOverrides replaces the user's own values.
func (s Selection) SaveOverrides(values map[string]string) error {
	file, err := s.OverridesFile()
	switch {
	case err != nil:
		return err
	case len(values) == 0:
		return os.Remove(file)
	}
	return save(file, values)
}
