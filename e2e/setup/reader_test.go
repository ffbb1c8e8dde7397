//go:build accept && linux

package setup

import (
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// reader types the commands of pages in the terminals that the pages name.
type reader struct {
	t    *testing.T
	open func(name string) *terminal
	// answers has a function for each question, as a regular expression for the last line.
	answers map[string]func(output string) string
	// atHeading has what a section describes in prose or assumes. Each entry is used once.
	atHeading map[string]func()
	// adapt replaces what differs here, in a command and in its output.
	adapt *strings.Replacer

	terminals map[string]*terminal
	// seen is the output of all commands so far.
	seen string

	// shown has everything that people have seen.
	shown []shown
	// suggested has the advice that is not taken yet.
	suggested []suggestion
	taken     map[suggestion]bool
	// admin is the terminal that gets the advice for an admin.
	admin string
}

func (r *reader) terminal(name string) *terminal {
	if r.terminals[name] == nil {
		r.terminals[name] = r.open(name)
	}
	return r.terminals[name]
}

// last returns the first group of the newest match in all output, as a person would copy it.
func (r *reader) last(pattern string) string {
	r.t.Helper()
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(r.seen, -1)
	if found == nil {
		r.t.Fatalf("no command has printed %s", pattern)
	}
	return found[len(found)-1][1]
}

var pageElement = regexp.MustCompile("(?ms)^#+ ([^\n]+)|^<!-- terminal: (\\w+)(, keeps running)? -->$|^```\\w+\n.*?^```$")

func (r *reader) follow(page string) {
	name, keepsRunning := "", false
	for _, m := range pageElement.FindAllStringSubmatch(testguide.Document(r.t, page), -1) {
		if prepare := r.atHeading[m[1]]; prepare != nil {
			delete(r.atHeading, m[1])
			prepare()
		}
		if m[2] != "" {
			name, keepsRunning = m[2], m[3] != ""
		}
		for _, block := range testguide.CommandBlocks(r.adapt.Replace(m[0])) {
			for _, step := range block.Steps() {
				r.enter(name, step, keepsRunning)
			}
		}
	}
}

var (
	placeholderID = regexp.MustCompile(`\bID\b`)
	showsFailure  = regexp.MustCompile(`  failed  |Found .* secrets`)
)

// converse types a command, and answers its questions.
func (r *reader) converse(name, command string, step testguide.Step, keepsRunning bool) (output string, succeeded bool) {
	x, answered := r.terminal(name), 0
	output, succeeded = x.enter(command, func(output string) bool {
		line := output[strings.LastIndex(output, "\n")+1:]
		// A question is seen again if an escape sequence follows it, and each answer is used once.
		if len(output)-len(line) >= answered {
			if answer, isKnown := r.answer(step, line, output); isKnown {
				answered = len(output)
				x.press(answer)
			}
		}
		return keepsRunning && step.Matches(output)
	})
	r.seen += output
	r.t.Logf("%s$ %s\n%s", name, command, secretInOutput.ReplaceAllString(output, "[secret]"))
	return output, succeeded
}

func (r *reader) enter(name string, step testguide.Step, keepsRunning bool) {
	command := placeholderID.ReplaceAllStringFunc(step.Command, func(string) string { return r.last(`(?m)^(\S+) +pending `) })
	output, succeeded := r.converse(name, command, step, keepsRunning)
	r.note(name, command, output)
	shown, _, isInterrupted := strings.Cut(step.Output, "^C") // a hidden prompt has no echo
	step.Output = shown
	if !step.Matches(output) || !isInterrupted && succeeded == showsFailure.MatchString(shown) {
		r.t.Errorf("the command above (succeeded: %t) differs from the page, which shows:%s", succeeded, step.Output)
	}
}

var secretInOutput = regexp.MustCompile(`cv-\w+\.[\w.-]{40,}|conclave-g\d-\S+|(?s:Add this key.*secret=\w+)|(\n  \w{4}(-\w{4}){3})+`)

// answer returns the keys to press. It says yes or presses Ctrl-C only where the page does.
func (r *reader) answer(step testguide.Step, line, output string) (answer string, isKnown bool) {
	if strings.HasSuffix(line, "[y/N] ") {
		return map[bool]string{true: "y\n", false: "n\n"}[strings.Contains(step.Output, "[y/N] y")], true
	}
	if line != "" && strings.Contains(step.Output, "\n"+line+"^C") {
		return "\x03", true
	}
	for question, answer := range r.answers {
		if regexp.MustCompile(question).MatchString(line) {
			return answer(output) + "\n", true
		}
	}
	return "", false
}
