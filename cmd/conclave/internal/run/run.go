package run

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/rotator"
)

// Command returns "conclave run".
func Command() *cobra.Command {
	o := agent.Options{Jitter: 10 * time.Second, Grace: 10 * time.Second}
	var mappings, certificates []string
	var onChange, signal, check string
	var programOnly bool
	c := &cobra.Command{
		Use:   "run [--path PATH]... [--map NAME=PATH#FIELD]... -- COMMAND [ARGUMENT]...",
		Short: "Run a command with secrets in its environment",
		Long: `Run a command with secrets in its environment.

Without --path, --map and --certificate, the command gets the variables of a
service, with your overrides. The service is --service, or the one in the checkout's
.conclave-app.toml. See "conclave env". A variable that is a file is set to the
path of a private file in memory.

Each field of a path becomes a variable with an uppercase name: password
becomes PASSWORD. A name that has an uppercase letter, such as TF_VAR_region,
is also exported as written. The command inherits the rest of the environment,
except CONCLAVE_* and VAULT_*.

Only a command with a group is restarted when a value changes, so give each
long-running program a --group. --check, --signal and --on-change restart select
the group "default". The instances of an app take a change in turns. Each must
listen on its ports again and pass --check for 10 seconds, or it gets its
previous values back. See "conclave env rollout".

Any other command is a job, and runs only once. If its credentials stop working
or are about to expire, it is stopped with an error, unless it runs at a
terminal or has --on-change ignore. Leases are renewed while the command runs
and revoked when it exits. The exit code is that of the command.

With --certificate, the command gets a TLS or SSH certificate and its key in
the --files directory. Both are replaced before the certificate expires.`,
		Example: `  conclave run -- npm start
  conclave run --service web/orders --env prod --group web -- ./server
  conclave run --preview pr-42 --mask --on-change ignore -- ./test.sh
  conclave run --only 'DB_*',SENTRY_DSN -- ./migrate
  conclave run --path secret/app --group web -- ./server --port 8080
  conclave run --path database/creds/ro --prefix DB_ --group web -- ./server
  conclave run --map API_KEY=secret/app#key --on-change ignore -- ./migrate
  conclave run --path secret/app --files /dev/shm/app --signal HUP -- ./server
  conclave run --files /dev/shm/web --signal HUP \
    --certificate 'tls=pki/issue/web?common_name=web.example' -- ./server`,
		Args: cli.Positional("COMMAND", "[ARGUMENT]..."),
		RunE: func(c *cobra.Command, args []string) error {
			if err := cmp.Or(readCertificates(&o, certificates), readRun(&o, mappings), readOnChange(&o, onChange, signal), agent.CheckGroup(o.Group)); err != nil {
				return cli.Usagef("%v", err)
			}
			o.Program, o.Args, o.Environment = args[0], args[1:], agent.WithoutCredentials(os.Environ())
			o.Log, o.Check, o.Interactive = stderrLog(c), shellCommand(check), cli.Interactive() && o.StateDirectory == ""
			o.SignalProcessGroup = !programOnly
			return runWithSecrets(c, o)
		},
	}
	project.AddFlags(project.AddPreviewFlag(c))
	flags := c.Flags()
	flags.SetInterspersed(false) // what follows the command is the command's
	flags.StringArrayVar(&o.Paths, "path", nil, "export all fields of the secret or credentials at this `path`; can be repeated")
	flags.StringArrayVar(&mappings, "map", nil, "export one field as `NAME=PATH#FIELD`, or the whole value as NAME=PATH; can be repeated")
	flags.StringArrayVar(&certificates, "certificate", nil, "request a certificate as `NAME=PATH?KEY=VALUE&...`; can be repeated")
	flags.StringSliceVar(&o.Only, "only", nil, "pass only the service's variables with these `names`, in which * stands for any text")
	flags.StringVar(&o.Prefix, "prefix", "", "prepend this `string` to the names of the variables from --path")
	flags.BoolVar(&o.Mask, "mask", false, "replace credentials in the command's output with ***")
	flags.BoolVar(&o.KeepCase, "keep-case", false, "export names only as written, such as http_proxy, instead of in uppercase")
	flags.StringVar(&o.Files, "files", "", "write each value to a file in this tmpfs `directory` instead of a variable")
	flags.BoolVar(&o.AllowDisk, "allow-disk", false, "without a tmpfs, keep variables that are files in a private temporary directory")
	flags.StringVar(&onChange, "on-change", "", "`action` when a value changes: restart, signal or ignore (default restart with a group)")
	flags.StringVar(&signal, "signal", "", "`signal` to send when a value changes; implies --on-change signal (default HUP)")
	flags.StringVar(&check, "check", "", "shell `command` that exits with 0 while the command is healthy; it runs during each rollout, and implies a group")
	flags.StringVar(&o.Group, "group", "", "restart the command when a value changes, in turns with the others of this `name`, such as web")
	flags.BoolVar(&programOnly, "signal-program-only", true, "send signals to the command, and SIGTERM to the rest of its process group after it has exited; with false, the whole group gets each signal")
	flags.StringVar(&o.StateDirectory, "state-directory", "", "`directory` that outlasts the container; the injector sets it")
	cli.Must(flags.MarkHidden("state-directory"))
	flags.Var((*cli.ExactDuration)(&o.Jitter), "jitter", "maximum random delay before a restart or signal that takes no turn")
	flags.Var((*cli.ExactDuration)(&o.Grace), "grace", "time between SIGTERM and SIGKILL for the command, and then for the rest of its process group")
	cli.Must(c.RegisterFlagCompletionFunc("on-change", cobra.FixedCompletions([]string{"restart", "signal", "ignore"}, cobra.ShellCompDirectiveNoFileComp)))
	cli.Must(c.RegisterFlagCompletionFunc("path", cli.CompletePath))
	return c
}

// shellCommand returns the arguments that run a command line, or nil for an empty one.
func shellCommand(line string) []string {
	switch {
	case strings.TrimSpace(line) == "":
		return nil
	case runtime.GOOS == "windows":
		return []string{"cmd.exe", "/c", line}
	}
	return []string{"/bin/sh", "-c", line}
}

func readCertificates(o *agent.Options, certificates []string) error {
	for _, text := range certificates {
		c, err := agent.ParseCertificate(text)
		if err != nil {
			return err
		}
		o.Certificates = append(o.Certificates, c)
	}
	if len(certificates) > 0 && o.Files == "" {
		return errors.New("a certificate is delivered as files: add --files DIRECTORY, such as /dev/shm/web")
	}
	return nil
}

func readRun(o *agent.Options, mappings []string) error {
	for i, path := range o.Paths {
		o.Paths[i] = strings.Trim(path, "/")
	}
	slices.Sort(o.Paths)
	o.Paths = slices.Compact(o.Paths)
	for _, text := range mappings {
		m, err := agent.ParseMapping(text)
		if err != nil {
			return err
		}
		o.Mappings = append(o.Mappings, m)
	}
	if o.Prefix != "" && !dotenv.IsName(o.Prefix) {
		return fmt.Errorf("invalid --prefix %q: use letters, digits and underscores, and do not start with a digit", o.Prefix)
	}
	return nil
}

func readOnChange(o *agent.Options, onChange, signal string) (err error) {
	if onChange == "" && signal != "" {
		onChange = "signal"
	}
	switch onChange {
	case "", "restart", "ignore":
		if o.IgnoreChanges = onChange == "ignore"; signal != "" {
			return fmt.Errorf("--signal cannot be combined with --on-change %s", onChange)
		}
		if onChange == "restart" {
			o.Group = cmp.Or(o.Group, agent.DefaultGroup)
		}
		return nil
	case "signal":
		o.Signal, err = child.SignalOf(cmp.Or(signal, "HUP"))
		if o.RestartForVariables = err == nil && o.Files == "" && !child.Ends(o.Signal); o.RestartForVariables && !mayHaveFiles(o) {
			err = errors.New("the environment of a running command cannot change: add --files DIRECTORY, so that the command can read the new values after the signal")
		}
		return err
	}
	return fmt.Errorf("invalid --on-change %q: use restart, signal or ignore", onChange)
}

func runWithSecrets(c *cobra.Command, o agent.Options) (err error) {
	service, err := selectService(c, o)
	if err != nil {
		return err
	}
	cluster, hasToken, err := connect(c, o.Log)
	if err != nil {
		return err
	}
	defer cluster.Close()
	cli.Spinner.Start("waiting for the cluster")
	var requests sync.WaitGroup // both share one round trip
	var tokenErr error
	o.Cache = cacheOf(c, service, o)
	defer func() { dropCaches(o, err) }()
	cachedPaths, noCache := o.Cache.Paths() // with a cache, nothing waits for the cluster before Run
	if o.Cache != nil && noCache != nil && !errors.Is(noCache, os.ErrNotExist) && (hasToken || service != nil) {
		o.Log("%v", noCache)
	}
	if hasToken && noCache == nil {
		defer keepTokenInBackground(c.Context(), cluster, o.Log)()
	} else if hasToken {
		requests.Go(func() { tokenErr = keepToken(c.Context(), cluster, o.Log) })
	}
	if service != nil {
		err = useService(c, cluster, *service, cachedPaths, &o)
	}
	requests.Wait()
	if err := cmp.Or(tokenErr, err); err != nil {
		return err
	}
	if service != nil {
		o.Log = withTitles(o.Log, *service, o.Paths[0])
	}
	o.LockDirectory = lockDirectory(c)
	o.Ready, o.Worker, o.AwaitLogin = cli.Spinner.Stop, databaseWorker(cluster, o.Log), rotator.AwaitLogin
	code, err := runAskingForDisk(c, cluster, o)
	if err != nil && code != 0 {
		o.Log("%v", err)
	} else if err != nil {
		return err
	}
	if code != 0 {
		return cli.ExitCode(code)
	}
	return nil
}

// lockDirectory returns one for each user, cluster and namespace.
func lockDirectory(c *cobra.Command) string {
	config, _ := cli.Config(c) // connect has reported an error
	cluster := sha256.Sum256(fmt.Append(nil, config.CA, config.Namespace))
	return filepath.Join(os.TempDir(), fmt.Sprintf("conclave-locks-%d-%.8x", os.Geteuid(), cluster))
}
