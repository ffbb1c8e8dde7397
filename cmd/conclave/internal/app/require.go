package app

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// checkRequired compares the names in a .env file with those that an app gets. It reads no values.
func checkRequired(c *cobra.Command, appPath, file string) error {
	text, err := cli.ReadAll(c, file)
	if err != nil {
		return err
	}
	required, err := dotenv.NamesIn(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", cli.Printable(file), err)
	}
	if len(required) == 0 {
		return fmt.Errorf("%s names no variables; write one NAME= on each line", cli.Printable(file))
	}
	parts := strings.Split(appPath, "/") // sys/apps/TEAM/NAME/ENVIRONMENT
	s := project.Selection{Service: path.Join(parts[2:4]...), Environment: parts[4]}
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	e, err := s.Describe(c.Context(), cluster)
	if err != nil {
		return err
	}
	if e.Unknown != "" {
		return fmt.Errorf("cannot check %s: %s", s, e.Unknown)
	}
	out, table := new(conclavev1.CheckAppResponse), cli.NewTable("CHECK", "STATUS", "DETAIL")
	add := func(status, detail string) {
		out.Findings = append(out.Findings, &conclavev1.AppFinding{Check: "required", Status: status, Detail: detail})
		table.Add("required", status, detail)
	}
	var storable []string
	for _, name := range required {
		if dotenv.Steers(strings.ToUpper(name)) {
			add("warning", name+" is not checked, because it changes how programs run; set it where you start the program")
		} else {
			storable = append(storable, name)
		}
	}
	missing := missingIn(e, storable)
	for _, name := range missing {
		add("failed", name+" is missing")
	}
	if len(missing) == 0 {
		add("ok", fmt.Sprintf("%s has all %d names; their values were not checked", s, len(storable)))
	}
	if err := cli.ShowMessage(c, out, table); err != nil || len(missing) == 0 {
		return err
	}
	if len(reference.Described(e, nil, nil).Sets) > 0 {
		c.PrintErrln("conclave: the check includes a shared set only if you can see its names")
	}
	return cli.ErrReported
}

func missingIn(e *conclavev1.ServiceEnvironment, required []string) []string {
	exported := map[string]bool{}
	for _, v := range e.Variables {
		for _, name := range append(dotenv.Names(nil, v.Name, false), v.Name) {
			exported[name] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(required), func(name string) bool { return exported[name] })
}
