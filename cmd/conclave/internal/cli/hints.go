package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// CommandHints are commands that people look for under another name, such as Vault's.
var CommandHints = map[string]string{
	"conclave audit list":                "conclave audit search PATH",
	"conclave audit log":                 "conclave audit search PATH",
	"conclave auth tune":                 "conclave write sys/auth/PATH/tune",
	"conclave breakglass lock":           "conclave breakglass order SELECTOR --do lock",
	"conclave breakglass revoke":         "conclave breakglass order SELECTOR --do revoke",
	"conclave access exception list":     "conclave access crossings",
	"conclave backup":                    "conclave operator snapshot save FILE",
	"conclave context create":            "conclave login --context NAME",
	"conclave context show":              "conclave whoami --context NAME",
	"conclave import .env":               "conclave env import .env",
	"conclave rotate":                    "conclave rotation now PATH",
	"conclave snapshot":                  "conclave operator snapshot save|restore FILE",
	"conclave env run":                   "conclave run -- COMMAND",
	"conclave export":                    "conclave env export",
	"conclave setup":                     "conclave env init",
	"conclave secrets set":               "conclave env set",
	"conclave secrets get":               "conclave env get",
	"conclave secrets download":          "conclave env export",
	"conclave secrets upload":            "conclave env import",
	"conclave get":                       "conclave kv get",
	"conclave init":                      "conclave operator init",
	"conclave operator raft":             "conclave operator members",
	"conclave operator raft join":        "conclave operator join",
	"conclave operator raft remove-peer": "conclave operator remove NODE",
	"conclave operator raft snapshot":    "conclave operator snapshot save|restore FILE",
	"conclave operator step-down":        "conclave operator transfer",
	"conclave put":                       "conclave kv put",
	"conclave seal":                      "conclave operator seal",
	"conclave token capabilities":        "conclave policy why read secret/data/PATH --accessor ACCESSOR",
	"conclave unseal":                    "conclave operator unseal",
}

// deniedHints are the alternatives to commands that no role of a team allows.
var deniedHints = map[string]string{
	"conclave token create": "To give a service or a CI job access, a team admin creates a service token; see `conclave env token create --help`.",
	"conclave audit search": "An operator can allow searches. Team members can use `conclave kv readers`, and the history of variables; see `conclave env history --help`.",
}

// deniedHint returns what else to try if no policy allows a command.
func deniedHint(c *cobra.Command, err error) string {
	if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "no policy allows") {
		return ""
	}
	if config, _ := Config(c); HasOperatorContext(ContextName(c), config) {
		return "To act as an operator, add --context " + OperatorContextOf(ContextName(c)) + "."
	}
	return deniedHints[c.CommandPath()]
}

// noCommand answers words that a group has no command for.
func noCommand(c *cobra.Command, words []string) error {
	problem := fmt.Sprintf("unknown command %q", c.CommandPath()+" "+words[0])
	for n := len(words); n > 0; n-- {
		if here := CommandHints[c.CommandPath()+" "+strings.Join(words[:n], " ")]; here != "" {
			return Usagef("%s; use `%s`", problem, here)
		}
	}
	var similar []string
	for distance := 1; distance <= 2 && similar == nil; distance++ {
		c.SuggestionsMinimumDistance = distance
		similar = append(similar, c.SuggestionsFor(words[0])...)
	}
	switch {
	case similar != nil:
		problem += "; did you mean " + strings.Join(similar, " or ") + "?"
	case c.HasParent():
		problem += "; available commands:"
	}
	for _, sub := range c.Commands() {
		if slices.Contains(similar, sub.Name()) || similar == nil && c.HasParent() && !sub.Hidden {
			problem += fmt.Sprintf("\n  %s %s", c.CommandPath(), sub.Use)
		}
	}
	return Usagef("%s", problem)
}

// flagError puts a wrong command before its flags, which nobody can know.
func flagError(c *cobra.Command, err error) error {
	if words := c.Flags().Args(); c.HasSubCommands() && len(words) > 0 {
		return noCommand(c, words)
	}
	return err
}

// otherFlags answer flags that people look for, by command or for all commands.
var otherFlags = map[string]string{
	"addr":                           "set the address with CONCLAVE_ADDR or --context",
	"address":                        "set the address with CONCLAVE_ADDR or --context",
	"conclave mount enable version":  "for an unversioned mount, use --type kv-v1",
	"conclave server dev":            "for a dev server, run `conclave dev`",
	"conclave token revoke accessor": "pass the accessor as an argument: conclave token revoke ACCESSOR",
	"conclave token create path":     "tokens get their permissions from --policy; for temporary access to one path, use `conclave share create PATH --with NAME --ttl 1h`",
	"conclave write f":               "-f is not needed: write accepts a request without data",
	"conclave write force":           "-force is not needed: write accepts a request without data",
}

// flagHints names all flags in args that are written as for Vault, so that the next try succeeds.
// It repeats no value.
func flagHints(c *cobra.Command, args []string) (hints []string) {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	for _, arg := range args {
		written, _, _ := strings.Cut(arg, "=")
		name := strings.TrimLeft(written, "-")
		switch known := c.Flag(name) != nil; {
		case name == written:
		case known && written == "-format" && c.Flag(name).Name == "output":
			hints = append(hints, "select the format with -o, such as -o json")
		case known && written == "-"+name:
			hints = append(hints, fmt.Sprintf("-%s needs two dashes: --%[1]s", name))
		case known:
		case otherFlags[c.CommandPath()+" "+name] != "":
			hints = append(hints, otherFlags[c.CommandPath()+" "+name])
		case otherFlags[name] != "":
			hints = append(hints, otherFlags[name])
		}
	}
	return hints
}
