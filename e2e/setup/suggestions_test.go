//go:build accept && linux

package setup

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// suggestion is a command that a message tells somebody to run.
type suggestion struct{ terminal, command string }

var (
	suggestedCommand = regexp.MustCompile(`(?m)'(conclave (?: '[^'\n]*'|[^'\n])*)'|` + "`(conclave [^`\\n]*)`" + `|"(conclave [^"\n]*)"|(?:^ *|: +)(conclave [a-z].*)$`)
	// addressee matches the end of a sentence that gives the command to somebody else.
	addressee    = regexp.MustCompile(`(?i)\b(admins?|operator|one of them)\b[^.;\n]*(?::\n)?$`)
	commandWords = regexp.MustCompile(`conclave(?: [a-z][a-z-]*){1,2}`)
	placeholder  = regexp.MustCompile(`\b(?:TEAM/NAME|NAME(?:\.\.\.)?|VARIABLE|REASON|LABEL|SET|FILE|TEAM)(?: |$)`)
	examples     = map[string]string{
		"NAME": "PORT", "NAME...": "PORT", "VARIABLE": "PORT", "REASON": "'As advised'", "LABEL": "advised", "SET": "web/common", "FILE": "'my values.env'",
		"TEAM": "web", "TEAM/NAME": "web/shop",
	}
)

// suggestionsIn gives each command to the person whom its sentence names, or else to its reader.
func (r *reader) suggestionsIn(terminal, output string) (all []suggestion) {
	for _, m := range suggestedCommand.FindAllStringSubmatchIndex(output, -1) {
		s := suggestion{terminal, string(suggestedCommand.ExpandString(nil, "$1$2$3$4", output, m))}
		if s.command == "conclave run" || s.command == "conclave login" || strings.HasSuffix(output[:m[0]], "unknown command ") { // a sentence about the command
			continue
		}
		if to := addressee.FindStringSubmatch(output[:m[0]]); to != nil && strings.EqualFold(to[1], "operator") {
			s.terminal = "ada"
		} else if to != nil {
			s.terminal = r.admin
		}
		s.command = placeholder.ReplaceAllStringFunc(s.command, func(p string) string { return examples[strings.TrimSpace(p)] + " " })
		all = append(all, s)
	}
	return all
}

// note keeps the output of a command for the vocabulary, and its suggestions for takeAdvice. A
// command that a page runs replaces the earlier suggestions of that command.
func (r *reader) note(terminal, command, output string) {
	if terminal == "server" || terminal == "cluster" { // an operator keeps the details
		return
	}
	r.shown = append(r.shown, shown{terminal + "$ " + command, output})
	r.suggested = slices.DeleteFunc(r.suggested, func(s suggestion) bool { return commandWords.FindString(s.command) == commandWords.FindString(command) })
	r.suggested = append(r.suggested, r.suggestionsIn(terminal, output)...)
}

// takeAdvice runs the suggested commands, and those that they suggest. Each must succeed, and must
// leave everyone's access as it is, or add to it.
func (r *reader) takeAdvice() {
	for len(r.suggested) > 0 {
		s := r.suggested[0]
		r.suggested = r.suggested[1:]
		if r.taken[s] {
			continue
		}
		r.taken[s] = true
		before := r.access()
		output, succeeded := r.attempt(s.terminal, s.command)
		if !succeeded && strings.Contains(output, "add --context ops") {
			output, succeeded = r.attempt(s.terminal, s.command+" --context ops")
		}
		if !succeeded {
			r.t.Errorf("the advice fails for %s: %s\n%s", s.terminal, s.command, output)
		}
		after := r.access()
		if lost := slices.DeleteFunc(before, func(x string) bool { return slices.Contains(after, x) }); len(lost) > 0 {
			r.t.Errorf("after %s, this no longer holds: %q", s.command, lost)
		}
	}
}

// attempt runs a command that no page shows, and agrees to its questions.
func (r *reader) attempt(terminal, command string) (output string, succeeded bool) {
	output, succeeded = r.converse(terminal, command, testguide.Step{Output: "[y/N] y"}, false)
	if strings.Contains(command, " --help") { // it describes all features, and its examples are no advice
		return output, succeeded
	}
	r.shown = append(r.shown, shown{terminal + "$ " + command, output})
	r.suggested = append(r.suggested, r.suggestionsIn(terminal, output)...)
	return output, succeeded
}

// access lists the roles in the team, and who can create its services and environments.
func (r *reader) access() (all []string) {
	var team struct {
		Environments []struct{ Name string }
		Members      []struct{ Name, Environment, Role string }
	}
	if err := json.Unmarshal([]byte(r.terminal("ada").run("conclave team show web -o json | cat")), &team); err != nil || len(team.Members) == 0 {
		r.t.Fatalf("the team has no members: %v", err)
	}
	administered := map[string]int{}
	for _, m := range team.Members {
		for _, role := range []string{"viewer", "developer", "admin"} {
			all = append(all, m.Name+" is "+role+" in "+m.Environment)
			if role == m.Role {
				break
			}
		}
		if m.Role == "admin" {
			if administered[m.Name]++; administered[m.Name] == len(team.Environments) {
				all = append(all, m.Name+" is admin in all environments")
			}
		}
	}
	return all
}
