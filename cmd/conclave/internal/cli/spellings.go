package cli

// These tables have every spelling that works besides the one in the help. See
// docs/internals/design/code.md#command-names.

// Verbs are sets of synonyms, each with its regular verb first. A command accepts a whole set if it
// is the only command of its group with a name or an alias in that set.
var Verbs = [][]string{
	{"create", "add", "new"},
	{"list", "ls"},
	{"show", "get", "read", "view", "describe", "lookup"},
	{"delete", "remove", "rm"},
	{"set", "put", "write"},
}

// Aliases are further names of single commands.
var Aliases = map[string][]string{
	"access exception request":       {"create"},
	"access review cancel":           {"delete"},
	"access review start":            {"create"},
	"app":                            {"apps"},
	"approval":                       {"approvals"},
	"approval deny":                  {"reject"},
	"auth disable":                   {"delete"},
	"auth enable":                    {"create"},
	"breakglass":                     {"break-glass"},
	"breakglass status":              {"show"},
	"breakglass withdraw":            {"cancel"},
	"context":                        {"contexts"},
	"database":                       {"db"},
	"database config":                {"connection"},
	"database creds":                 {"credentials"},
	"enroll token revoke":            {"delete"},
	"env":                            {"vars", "variables"},
	"env diff":                       {"compare"},
	"env export":                     {"download", "pull"},
	"env find":                       {"search"},
	"env history":                    {"log", "logs"},
	"env import":                     {"upload", "push"},
	"env init":                       {"setup", "link", "create"},
	"env promote":                    {"copy", "cp"},
	"env services":                   {"projects", "apps", "environments"},
	"env set":                        {"add", "update"},
	"env unset":                      {"delete"},
	"evidence schedule set":          {"create"},
	"findings":                       {"finding"},
	"kv copy":                        {"cp"},
	"kv history":                     {"log", "versions"},
	"kv metadata purge":              {"delete"},
	"kv move":                        {"mv"},
	"kv put":                         {"create"},
	"lease":                          {"leases"},
	"lease revoke":                   {"delete"},
	"mount":                          {"mounts"},
	"mount disable":                  {"delete"},
	"mount enable":                   {"create"},
	"namespace":                      {"namespaces"},
	"operator cert issue":            {"create"},
	"operator cert revoke":           {"delete"},
	"operator join-rule set":         {"create"},
	"operator snapshot":              {"backup"},
	"operator snapshot save":         {"create"},
	"operator snapshot schedule set": {"create"},
	"policy":                         {"policies"},
	"policy write":                   {"create", "update"},
	"rotation now":                   {"rotate"},
	"team":                           {"teams"},
	"token":                          {"tokens"},
	"token revoke":                   {"delete"},
	"token show":                     {"explain"},
	"webhook":                        {"webhooks"},
}

// Hidden maps the commands that the help omits to those that it teaches instead.
var Hidden = map[string]string{
	"import env": "env import",
	"kubernetes": "", // only the Helm chart runs it
	"secrets":    "mount",
}

// FlagAlias is another name of a flag. It never takes precedence over a flag of that name.
type FlagAlias struct {
	Flag    string
	Aliases []string
	// In limits the aliases to these commands and their subcommands. Elsewhere they could be
	// misread: --config can also be a file.
	In []string
}

// FlagAliases are the further names of flags.
var FlagAliases = []FlagAlias{
	{"addr", []string{"address"}, nil},
	{"ca", []string{"ca-cert"}, nil},
	{"env", []string{"environment"}, nil},
	{"env", []string{"config"}, []string{"env", "run"}},
	{"out", []string{"output-file"}, nil},
	{"output", []string{"format"}, nil},
	{"owner", []string{"team"}, nil},
	{"service", []string{"app", "project"}, nil},
	{"show", []string{"reveal", "values", "show-values"}, nil},
	{"ttl", []string{"for"}, nil},
	{"versions", []string{"version"}, nil},
}

// ownFormats are the values of --format in commands that have further output formats.
var ownFormats = map[string][]string{
	"env export":      {"dotenv", "shell", "json"},
	"inventory":       {"csv"},
	"rotation report": {"csv", "html"},
	"scan":            {"sarif", "ignore"},
}
