package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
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
	"conclave init":                      "conclave env init TEAM/NAME",
	"conclave operator raft":             "conclave operator members",
	"conclave operator raft join":        "conclave operator join",
	"conclave operator raft remove-peer": "conclave operator remove NODE",
	"conclave operator raft snapshot":    "conclave operator snapshot save|restore FILE",
	"conclave operator step-down":        "conclave operator transfer",
	"conclave put":                       "conclave kv put",
	"conclave seal":                      "conclave operator seal",
	"conclave token capabilities":        "conclave policy why read secret/data/PATH --accessor ACCESSOR",
	"conclave unseal":                    "conclave operator unseal",

	// These were removed in 0.8.0.
	"conclave access exception approve":      "conclave approval approve EXCEPTION --kind access",
	"conclave app check":                     "conclave env check --service TEAM/NAME --env ENV",
	"conclave app token":                     "conclave env token",
	"conclave breakglass approve":            "conclave approval approve ORDER --kind breakglass",
	"conclave findings approve":              "conclave approval approve ID --kind finding",
	"conclave lease revoke-force":            "conclave lease revoke --force PATH",
	"conclave lease revoke-prefix":           "conclave lease revoke --prefix PATH",
	"conclave operator dr consent cancel":    "conclave operator share cancel consent",
	"conclave operator dr consent disable":   "conclave operator share submit consent",
	"conclave operator dr consent enable":    "conclave operator dr token",
	"conclave operator dr consent share":     "conclave operator share submit consent",
	"conclave operator dr consent status":    "conclave operator share status consent",
	"conclave operator dr promote cancel":    "conclave operator share cancel promote",
	"conclave operator dr promote share":     "conclave operator share submit promote",
	"conclave operator dr promote status":    "conclave operator share status promote",
	"conclave operator generate-root cancel": "conclave operator share cancel generate-root",
	"conclave operator generate-root share":  "conclave operator share submit generate-root",
	"conclave operator generate-root status": "conclave operator share status generate-root",
	"conclave operator join-rule cancel":     "conclave operator share cancel join-rule",
	"conclave operator join-rule share":      "conclave operator share submit join-rule",
	"conclave operator join-rule status":     "conclave operator share status join-rule",
	"conclave operator rekey cancel":         "conclave operator share cancel rekey",
	"conclave operator rekey share":          "conclave operator share submit rekey",
	"conclave operator rekey status":         "conclave operator share status rekey",
	"conclave operator seals cancel":         "conclave operator share cancel seals",
	"conclave operator seals share":          "conclave operator share submit seals",
	"conclave operator seals status":         "conclave operator share status seals",
	"conclave rotation approve":              "conclave approval approve PATH --kind rotation",
	"conclave sync status":                   "conclave sync show NAME",
}

// deniedHints are the alternatives to commands that no role of a team allows.
var deniedHints = map[string]string{
	"conclave token create": "To give a service or a CI job access, a team admin creates a service token; see `conclave env token create --help`.",
	"conclave audit search": "An operator can allow searches. Team members can use `conclave team activity TEAM`, and the history of variables; see `conclave env history --help`.",
}

// lacksPermission tells a denial by the caller's policies or roles from one by another rule.
func lacksPermission(err error) bool {
	says := func(words string) bool { return strings.Contains(err.Error(), words) }
	return errors.Is(err, client.ErrDenied) && slices.ContainsFunc([]string{"no policy allows", advice.CanGiveYou, advice.AskAnOperator}, says)
}

// deniedHint returns what else to try if no policy allows a command.
func deniedHint(c *cobra.Command, err error) string {
	if !lacksPermission(err) {
		return ""
	}
	if ops := OwnOperatorContext(c); ops != "" {
		return "To act as an operator, add --context " + ops + "."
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

// isGroup reports whether a command has subcommands, and takes no arguments of its own.
func isGroup(c *cobra.Command) bool { return c.HasSubCommands() && c.Use == c.Name() }

// flagError puts a wrong command before its flags, which nobody can know.
func flagError(c *cobra.Command, err error) error {
	if words := c.Flags().Args(); isGroup(c) && len(words) > 0 {
		return noCommand(c, words)
	}
	return err
}

const savedBySchedule = "a rotation takes no settings; save them first, as `conclave env schedule --help` describes"

// otherFlags answer flags that people look for, by command, by group or for all commands.
var otherFlags = map[string]string{
	"conclave addr":                  "set the address with CONCLAVE_ADDR or --context",
	"conclave address":               "set the address with CONCLAVE_ADDR or --context",
	"conclave mount enable version":  "for an unversioned mount, use --type kv-v1",
	"conclave server dev":            "for a dev server, run `conclave dev`",
	"conclave token revoke accessor": "pass the accessor as an argument: conclave token revoke ACCESSOR",
	"conclave token create path":     "tokens get their permissions from --policy; for temporary access to one path, use `conclave share create PATH --with NAME --ttl 1h`",
	"conclave write f":               "-f is not needed: write accepts a request without data",
	"conclave write force":           "-force is not needed: write accepts a request without data",

	// These were removed in 0.8.0.
	"conclave app owner":              "specify the app as TEAM/NAME",
	"conclave app team":               "specify the app as TEAM/NAME",
	"conclave audit save":             "name the output file with --out",
	"conclave endpoint":               "specify the other server's address with --url",
	"conclave env rotate at":          savedBySchedule,
	"conclave env rotate every":       savedBySchedule,
	"conclave env rotate id":          savedBySchedule,
	"conclave env rotate identity":    savedBySchedule,
	"conclave env rotate on":          savedBySchedule,
	"conclave env rotate pause":       savedBySchedule,
	"conclave env rotate previous":    savedBySchedule,
	"conclave env rotate resume":      savedBySchedule,
	"conclave env rotate stop":        savedBySchedule,
	"conclave env rotate with":        savedBySchedule,
	"conclave import addr":            "specify the other server's address with --url",
	"conclave import address":         "specify the other server's address with --url",
	"conclave inventory file":         "name the output file with --out",
	"conclave operator dr hold":       "a forced promotion always waits for `conclave operator confirm`",
	"conclave rotation file":          "name the output file with --out",
	"conclave rotation policy delete": "use `conclave rotation policy delete NAME`",
	"conclave share list":             "use `conclave share list`",
	"conclave share revoke":           "use `conclave share delete PATH --with NAME`",
}

// otherFlag returns the hint of a command, or else of its nearest group that has one.
func otherFlag(c *cobra.Command, name string) string {
	hint := otherFlags[c.CommandPath()+" "+name]
	if hint == "" && c.HasParent() {
		return otherFlag(c.Parent(), name)
	}
	return hint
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
		case otherFlag(c, name) != "":
			hints = append(hints, otherFlag(c, name))
		}
	}
	return hints
}
