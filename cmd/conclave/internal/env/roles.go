package env

import (
	"os"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

func deliveryFlags(c *cobra.Command) {
	c.Flags().Var(new(project.Name), "from", "`role` that issues the value to each program")
	c.Flags().Bool("file", false, "give programs the path of a file with the value")
	c.MarkFlagsMutuallyExclusive("local", "from")
	c.MarkFlagsMutuallyExclusive("local", "file")
}

// setDelivered is "env set" with --from or --file.
func (t *target) setDelivered(args []string, ref bool) (err error) {
	flags := t.c.Flags()
	from := flags.Lookup("from").Value.String()
	file, _ := flags.GetBool("file")
	values, onlyNames := map[string]string{}, from != "" || !file && !ref
	for _, arg := range args {
		values[arg], onlyNames = "", onlyNames && dotenv.IsName(arg) && !isNameAndValue(args)
	}
	if !onlyNames {
		if values, err = t.readValues(args); err != nil {
			return err
		}
	}
	in := setting(values, ref)
	in.Unset, _ = flags.GetStringSlice("unset")
	for _, v := range in.Set {
		if v.From, v.KeepValue = from, onlyNames && from == ""; flags.Changed("file") {
			v.File = &file
		}
		if info, err := os.Stat(v.Value); file && err == nil && info.Mode().IsRegular() {
			cli.Warn(t.c, "the contents of "+v.Name+" will be a path; write "+v.Name+"=@PATH to store the file at that path")
		}
	}
	return t.confirmChange(in, func(_ *target, plan *conclavev1.VariableChanges) bool {
		if from != "" {
			cli.Warn(t.c, "Vault and AWS clients cannot read an environment with variables from roles")
		} else if file && cli.HasOnlyTeamRoles(t.c) {
			cli.Warn(t.c, "a program gets the path of a file only through `conclave run`")
		} else if file {
			cli.Warn(t.c, "files require `conclave run`, the agent, or the sync controller with sync.files=true; Vault clients get the contents")
		}
		return len(plan.Roles) > 0 || plan.View.GetRunning() > 0 && changeview.Warns(plan, "file")
	})
}
