package run

import (
	"fmt"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/script"
)

// RotatorCommands returns "conclave rotation serve" and "conclave rotation test".
func RotatorCommands() []*cobra.Command { return []*cobra.Command{rotationServe(), rotationTest()} }

func rotationServe() *cobra.Command {
	var once bool
	c := &cobra.Command{
		Use: "serve DIRECTORY", Short: "Run a team's rotator scripts", Args: cli.Positional("DIRECTORY"),
		Long: `Run a team's rotator scripts.

Log in as the app that "conclave env schedule --on" names. This command takes the
rotation steps of that app with the executables in DIRECTORY, or with the
built-in database rotator. Restart it after adding a script.

Scripts get their variables from the secret MOUNT/TEAM/NAME/ENV.scripts.`,
		Example: `  conclave rotation serve ./rotators --service web/rotator -e prod
  conclave rotation serve ./rotators --service web/rotator -e prod --once`,
		RunE: func(c *cobra.Command, args []string) error {
			app, err := project.Select(c, project.ToWrite)
			if err != nil {
				return err
			}
			log := stderrLog(c)
			cluster, hasToken, err := connect(c, log)
			if err != nil {
				return err
			}
			defer cluster.Close()
			w := rotator.Worker{Cluster: cluster, App: app.Service + "/" + app.Environment, Log: log}
			if w.ScriptNames, w.Scripts, err = script.Directory(args[0], c.ErrOrStderr()); err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGTERM, syscall.SIGINT)
			defer stop()
			log("taking the rotation steps of %s with %s", app, strings.Join(append([]string{rotator.Database}, w.ScriptNames...), ", "))
			if once {
				return w.Once(ctx)
			}
			if hasToken {
				defer keepTokenInBackground(ctx, cluster, log)()
			}
			return w.Serve(ctx)
		},
	}
	project.AddFlags(c)
	c.Flags().BoolVar(&once, "once", false, "take the steps that are due, and exit")
	return c
}

func rotationTest() *cobra.Command {
	var files credentialFiles
	c := &cobra.Command{
		Use: "test SCRIPT [NAME=VALUE]...", Short: "Test a rotator script with a throwaway credential", Args: cli.Positional("SCRIPT", "[NAME=VALUE]..."),
		Long: `Test a rotator script with a throwaway credential.

The test replaces the credential at its real issuer, repeats steps as after a
crash, and cancels a rotation. It updates the files with each new credential, so
that you can run it again. The script gets this command's environment and the
arguments. No cluster is needed.`,
		Example: `  conclave rotation test ./gitea-token --value-file token user=bot
  conclave rotation test ./minio-key --value-file secret-key --id-file key-id`,
		RunE: func(c *cobra.Command, args []string) (err error) {
			t := script.Trial{Request: rotator.Request{Arguments: map[string]string{}}, Save: files.write}
			for _, argument := range args[1:] {
				name, value, ok := strings.Cut(argument, "=")
				if _, twice := t.Request.Arguments[name]; !ok || twice {
					return cli.Usagef("write each of the script's arguments once, as NAME=VALUE")
				}
				t.Request.Arguments[name] = value
			}
			if t.Rotator, err = script.Open(args[0], c.ErrOrStderr()); err != nil {
				return err
			}
			if t.Request.Current, err = files.read(c); err != nil {
				return err
			}
			if err := cli.Confirm(c, "The credential in %s will be revoked at its issuer, and replaced in the file.", files.value); err != nil {
				return err
			}
			if err := files.write(t.Request.Current); err != nil { // before a new value could be lost
				return err
			}
			ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGTERM, syscall.SIGINT)
			defer stop()
			if err := t.Run(ctx); err != nil {
				return fmt.Errorf("the test failed, and may have left keys at the issuer or lost the credential: %w", err)
			}
			const untested = "outages, in which check must fail, and the new key's permissions"
			return cli.Show(c, map[string]any{"passed": t.Passed, "not_tested": untested},
				cli.Line(fmt.Sprintf("%s\nPassed. The working credential is in %s.\nNot tested: %s.", strings.Join(t.Passed, "\n"), files.value, untested)))
		},
	}
	c.Flags().StringVar(&files.value, "value-file", "", "`file` with the throwaway credential (required)")
	c.Flags().StringVar(&files.id, "id-file", "", "`file` with its ID, if the ID changes too")
	return cli.WithYes(c)
}

type credentialFiles struct{ value, id string }

func (f credentialFiles) read(c *cobra.Command) (credential rotator.Credential, err error) {
	if f.value == "" || f.value == f.id {
		return credential, cli.Usagef("add --value-file, with a file that has only a throwaway credential")
	}
	for file, part := range map[string]*string{f.value: &credential.Value, f.id: &credential.ID} {
		if file == "" {
			continue
		}
		fields, err := cli.ReadFields(c, []string{"value=@" + file})
		if err != nil {
			return credential, err
		}
		*part, _ = fields.Values["value"].(string)
		if line := strings.TrimSpace(*part); line != *part && !strings.Contains(line, "\n") {
			return credential, cli.Usagef("%s has spaces or blank lines around its value; remove them", file)
		}
	}
	return credential, nil
}

func (f credentialFiles) write(c rotator.Credential) error {
	paths, contents := []string{f.value}, [][]byte{[]byte(c.Value)}
	if f.id != "" {
		paths, contents = append(paths, f.id), append(contents, []byte(c.ID))
	}
	files, err := cli.ReplacementFiles(paths...)
	if err != nil {
		return err
	}
	return files.Replace(contents...)
}
