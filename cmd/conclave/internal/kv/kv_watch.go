package kv

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

func kvWatch() *cobra.Command {
	var options client.WatchOptions
	c := &cobra.Command{
		Use:   "watch PATH",
		Short: "Stream changes to secrets",
		Long: `Stream changes to a secret until interrupted. If PATH ends with a slash, the
command watches every secret in that directory. With -o json, each event is one
line.`,
		Example: `  conclave kv watch secret/app/db
  conclave kv watch secret/app/ -o json | while read -r event; do ./reload "$event"; done`,
		Args:              cli.Positional("PATH"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			mount, path := cli.SplitPath(c, args[0])
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			// A watch waits for lost nodes; a wrong address should not look like it.
			if _, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest)); err != nil {
				return err
			}
			cli.Spinner.Stop()
			options.Folder = path == "" || strings.HasSuffix(path, "/")
			for event, err := range cluster.AnyKV(mount).Watch(c.Context(), cli.TrimSlash(path), options) {
				if err != nil {
					return err
				}
				if err := showEvent(c, mount, event); err != nil {
					return err
				}
			}
			return nil
		},
	}
	c.Flags().BoolVar(&options.Existing, "existing", false, "list the existing secrets first")
	c.Flags().BoolVar(&options.Values, "values", false, "also print the new values")
	return c
}

type eventView struct {
	Event    string `json:"event"`
	Path     string `json:"path,omitempty"`
	Version  uint32 `json:"version,omitempty"`
	Deleted  bool   `json:"deleted,omitempty"`
	Revision string `json:"revision"`
	Secret   *view  `json:"secret,omitempty"`
}

func showEvent(c *cobra.Command, mount string, e client.Event) error {
	v := eventView{Event: e.Kind.String(), Version: e.Version, Deleted: e.Deleted, Revision: e.Revision.String()}
	if e.Path != "" {
		v.Path = mount + "/" + e.Path
	}
	if e.Secret != nil {
		secret := viewOf(v.Path, e.Secret)
		v.Secret = &secret
	}
	var b bytes.Buffer
	switch cli.Format(c) {
	case "json":
		if err := plainjson.Write(&b, v, ""); err != nil {
			return err
		}
	case "yaml":
		b.WriteString("---\n")
		if err := cli.EncodeYAML(&b, v); err != nil {
			return err
		}
	default:
		b.WriteString(eventText(v))
	}
	_, err := c.OutOrStdout().Write(b.Bytes())
	return err
}

func eventText(v eventView) string {
	what := fmt.Sprintf("version %d", v.Version)
	switch {
	case v.Event == client.Listing.String():
		return "Existing secrets:\n"
	case v.Event == client.Listed.String():
		return "Changes:\n"
	case v.Version == 0:
		what = "purged"
	case v.Deleted:
		what = "deleted"
	}
	text := fmt.Sprintf("%s  %s  %s\n", time.Now().UTC().Format(time.TimeOnly+" UTC"), cli.Printable(v.Path), what)
	if v.Secret != nil {
		value := v.Secret.Data
		if value == nil {
			value = fmt.Appendf(nil, "(%d bytes)", len(v.Secret.Bytes))
		}
		text += "              " + cli.Printable(string(value)) + "\n"
	}
	return text
}
