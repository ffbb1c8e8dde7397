package cli

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/awsauth"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const (
	defaultTimeout = 30 * time.Second
	// longestRequest covers the minute that a node allows a request, and a slow transfer.
	longestRequest = 2 * time.Minute
)

// Config returns the context that --context names, or the configuration from the environment.
func Config(c *cobra.Command) (client.Config, error) {
	var config client.Config
	var err error
	if name, _ := c.Flags().GetString("context"); name != "" {
		config, err = client.ReadContext(name)
	} else {
		config, err = client.FromEnvironment()
	}
	if err != nil {
		return config, err
	}
	if f := c.Flag("namespace"); f != nil && f.Changed {
		config.Namespace = TrimSlash(f.Value.String())
	}
	awsauth.FromEnvironment(&config)
	ApplyTimeout(c, &config)
	config.OnRenewal = func(_ time.Time, err error) {
		// Operators also use sealed clusters and followers, and have months to renew.
		if err != nil && (operatorCertificate(config.Certificate) == nil || expirationWarning(config.Certificate, time.Now()) != "") {
			Warn(c, "cannot check or renew the client certificate: "+err.Error())
		}
	}
	configured := strings.Join(config.Addresses, ", ")
	config.OnFallback = func(address string) {
		fallbackWarning.Do(func() {
			Warn(c, "using the node "+address+", because "+configured+" is unavailable or no longer the primary")
		})
	}
	return config, nil
}

// fallbackWarning is shared by the clients of a command.
var fallbackWarning sync.Once

// ApplyTimeout bounds each request by --timeout, and makes requests fail as soon as no node is
// available, because a person is waiting. The default bounds only the retries, so that a slow
// request to an available node can finish.
func ApplyTimeout(c *cobra.Command, config *client.Config) {
	config.Timeout, _ = c.Flags().GetDuration("timeout")
	config.RequestTimeout, config.FailFast = config.Timeout, true
	if !c.Flags().Changed("timeout") {
		config.RequestTimeout = longestRequest
	}
}

// WithClient adapts a command that starts by connecting.
func WithClient(run func(*cobra.Command, *client.Client, []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		cluster, err := Connect(c)
		if err != nil {
			return err
		}
		return run(c, cluster, args)
	}
}

// clients maps a command to its client.
var clients sync.Map

// Connect returns the client that all requests of a command share.
func Connect(c *cobra.Command) (*client.Client, error) {
	if cluster, ok := clients.Load(c); ok {
		Spinner.resume()
		return cluster.(*client.Client), nil
	}
	config, err := Config(c)
	if err != nil {
		return nil, err
	}
	if text := expirationWarning(config.Certificate, time.Now()); text != "" && config.Enrollment == "" {
		Warn(c, text)
	}
	Spinner.Start("waiting for the cluster")
	cluster, err := client.New(config)
	if err != nil {
		return nil, err
	}
	clients.Store(c, cluster)
	if config.Enrollment != "" {
		cobra.OnFinalize(func() { _ = cluster.Close() }) // lets a due renewal finish
	}
	return cluster, nil
}

// TrustedCA returns the CA certificate in the file, or that of the context if file is empty.
func TrustedCA(c *cobra.Command, file string) (client.PEM, error) {
	if file != "" {
		return textfile.Read(file)
	}
	config, _ := Config(c)
	return config.CA, nil
}

// SplitPath splits a path into its mount and the rest. The mount is --mount or the first segment.
func SplitPath(c *cobra.Command, path string) (mount, rest string) {
	if mount, _ := c.Flags().GetString("mount"); mount != "" {
		return mount, path
	}
	mount, rest, _ = strings.Cut(path, "/")
	return mount, rest
}

func completeContext(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	names, _ := client.ListContexts()
	return names, cobra.ShellCompDirectiveNoFileComp
}

// CompletePath completes the path of a secret from what the cluster holds.
func CompletePath(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	directive := cobra.ShellCompDirectiveNoFileComp
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(c.Context(), 2*time.Second)
	defer cancel()
	config, err := Config(c)
	if err != nil {
		return nil, directive
	}
	cluster, err := client.New(config)
	if err != nil {
		return nil, directive
	}
	defer cluster.Close()
	mount, rest := SplitPath(c, typed)
	if !strings.Contains(typed, "/") && !c.Flags().Changed("mount") {
		return completeMount(ctx, cluster, typed), directive | cobra.ShellCompDirectiveNoSpace
	}
	folder := rest[:strings.LastIndex(rest, "/")+1]
	var found []string
	for entry, err := range cluster.AnyKV(mount).List(ctx, strings.TrimSuffix(folder, "/")) {
		if err != nil || len(found) == 100 {
			break
		}
		if strings.HasPrefix(folder+entry.Name, rest) {
			found = append(found, strings.TrimSuffix(typed, rest)+folder+entry.Name)
			if strings.HasSuffix(entry.Name, "/") {
				directive |= cobra.ShellCompDirectiveNoSpace // the path goes on
			}
		}
	}
	return found, directive
}

// CompleteFields completes --field with a fixed list of names.
func CompleteFields(c *cobra.Command, names ...string) {
	Must(c.RegisterFlagCompletionFunc("field", cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)))
}

func completeMount(ctx context.Context, cluster *client.Client, typed string) []string {
	names := []string{"secret"}
	if mounts, err := cluster.Sys().ListMounts(ctx, nil); err == nil {
		names = nil
		for _, m := range mounts.GetMounts() {
			names = append(names, m.GetPath())
		}
	}
	var found []string
	for _, name := range names {
		if strings.HasPrefix(name, typed) {
			found = append(found, name+"/")
		}
	}
	return found
}

// DevContext is the context of the first running dev cluster, and the prefix of the others.
const DevContext = "conclave-dev"

// ContextName returns the context that --context or CONCLAVE_CONTEXT selects, if any.
func ContextName(c *cobra.Command) string {
	if name, _ := c.Flags().GetString("context"); name != "" {
		return name
	}
	return os.Getenv("CONCLAVE_CONTEXT")
}

// CheckContext verifies that the cluster responds and, unless it is sealed, accepts the
// credentials.
func CheckContext(c *cobra.Command, config client.Config) error {
	ApplyTimeout(c, &config)
	Spinner.Start("waiting for the cluster")
	cluster, err := client.New(config)
	if err != nil {
		return err
	}
	defer cluster.Close()
	if _, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest)); err != nil {
		return err
	}
	if _, err = cluster.Sys().ListMounts(c.Context(), new(conclavev1.ListMountsRequest)); errors.Is(err, client.ErrUnauthenticated) {
		return err
	}
	return nil
}
