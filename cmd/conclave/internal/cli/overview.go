package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// Overview lists the commands of "conclave --help", each with its most common uses.
var Overview = []struct{ Name, Topic, Uses string }{
	{"login", "Log in with an invitation or a password; see also logout and whoami", ""},
	{"run", "Run a program with the variables of a service", ""},
	{"env", "Variables", "init, import, set, get, list, unset, diff, promote, rollback, token, rotate, leaked"},
	{"approval", "Proposed changes", "list, show, approve, deny"},
	{"team", "Members and their roles", "show, add, remove, activity"},
	{"ui", "Open the web console", ""},
	{"operator", "The servers", "setup, status, unseal, snapshot"},
}

const overviewFooter = `"conclave help all" lists dev, adopt, breakglass and all other commands.
`

func overview() string {
	var list string
	for _, o := range Overview {
		text := o.Topic
		if o.Uses != "" {
			text += ": " + o.Uses
		}
		list += FillLines(fmt.Sprintf("  %-10s  %s", o.Name, text))
	}
	return helpSection("Common commands", list) + "\n" + overviewFooter
}

const conventions = `Objects have the commands create, list, show and delete. Members have add and
remove.

Commands connect with the context saved by "conclave login", or with
CONCLAVE_ADDR, CONCLAVE_CACERT, and either CONCLAVE_TOKEN or
CONCLAVE_CLIENT_CERT and CONCLAVE_CLIENT_KEY.
`

// allTopic is the topic of "conclave help all".
func allTopic() *cobra.Command {
	c := &cobra.Command{Use: "all", Short: "List all commands"}
	c.SetHelpFunc(func(c *cobra.Command, _ []string) {
		root := c.Root()
		fmt.Fprint(c.OutOrStdout(), root.Short+".\n\n"+conventions+helpSection("Usage", "  conclave COMMAND [flags]\n")+commandSections(root)+helpFooter(root))
	})
	return c
}
