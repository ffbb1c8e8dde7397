// Package advice builds the commands that output, errors and pages suggest. See
// docs/internals/design/code.md#suggested-commands.
package advice

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var plainWord = lazyregexp.New(`^[\w@%+=:,./-]+$`)

// Quote quotes a word for a POSIX shell, if it needs that.
func Quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Command returns a command line. Each %s in the format takes one argument, which is quoted.
func Command(format string, args ...string) string {
	quoted := make([]any, len(args))
	for i, arg := range args {
		quoted[i] = Quote(arg)
	}
	return "conclave " + fmt.Sprintf(format, quoted...)
}

// Scope is the environment that a command works on.
type Scope struct{ service, environment, preview string }

// For returns the scope of OWNER/NAME in an environment. The preview can be empty.
func For(service, environment, preview string) Scope { return Scope{service, environment, preview} }

// ForApp returns the scope of OWNER/NAME/ENVIRONMENT.
func ForApp(id string) Scope { return For(path.Dir(id), path.Base(id), "") }

// appVerb matches the words of an "app" command, which the service follows as an argument.
var appVerb = lazyregexp.New(`^app( [a-z]+)+`)

// Command is the function Command with the scope, so that neither the directory nor a default
// selects another one.
func (s Scope) Command(format string, args ...string) string {
	if verb := appVerb.FindString(format); verb != "" {
		format, args = verb+" %s"+format[len(verb):]+" --env %s", slices.Concat([]string{s.service}, args, []string{s.environment})
	} else {
		format, args = format+" --service %s --env %s", slices.Concat(args, []string{s.service, s.environment})
	}
	if s.preview != "" {
		format, args = format+" --preview %s", append(args, s.preview)
	}
	return Command(format, args...)
}

// AddEnvironment returns the step that gives OWNER/NAME an environment. A team's roles cover only
// the team's environments, so the team must get it first.
func AddEnvironment(service, environment string, teamLacksIt bool) string {
	if teamLacksIt {
		return "an admin can add it with '" + Command("team env add %s %s", path.Dir(service), environment) + "'"
	}
	return "an admin can add it with '" + Command("env init %s --env %s", service, environment) + "'"
}

// The ends of the denials that a caller with only team roles gets.
const (
	CanGiveYou    = " can give you"
	AskAnOperator = "; ask an operator"
)

// suggestion matches a command in quotes, or one that follows a colon or begins a line, and ends
// it. Within single quotes, a quote after a space begins an argument.
var suggestion = lazyregexp.New(`(?m)'conclave (?: '[^'\n]*'|[^'\n])*'|` + "`conclave [^`\\n]*`" + `|"conclave [^"\n]*"|(?:^ *|: +)conclave [a-z].*$`)

// WithFlag adds a global flag to each command in a text that lacks it. The text must not contain
// values of secrets, which could look like commands.
func WithFlag(text, name, value string) string {
	return suggestion.ReplaceAllStringFunc(text, func(command string) string {
		if strings.Contains(command, " --"+name) || strings.Contains(command, " --help") {
			return command
		}
		end := len(command)
		if strings.ContainsAny(command[:1], "'`\"") {
			end--
		}
		for _, other := range []string{" -- ", " | ", " > ", " < "} {
			if i := strings.Index(command[:end], other); i >= 0 {
				end = i
			}
		}
		return command[:end] + " --" + name + " " + Quote(value) + command[end:]
	})
}

// AnySchedule stands for the command of a schedule in the failure of a worker, which does not know
// the service. Released workers and servers use the same text.
const AnySchedule = "conclave env schedule NAME"

// The next steps for a database that lacks a part of the setup, and for one that cannot get it.
const (
	RunSetup = "have an administrator run the output of '" + AnySchedule + " --sql'"
	InPlace  = "run '" + AnySchedule + " --in-place'"
)

// CompleteSchedule replaces AnySchedule with the real command.
func CompleteSchedule(text, command string) string {
	return strings.ReplaceAll(text, AnySchedule, command)
}
