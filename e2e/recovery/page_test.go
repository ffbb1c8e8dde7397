//go:build accept && linux

// Package recovery causes outages, and ends them with the commands of the manual.
package recovery

import (
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// section is a procedure of the manual.
type section struct {
	title string
	steps []step
}

// step is one command, with what it shows if the page has that.
type step struct {
	script string
	// shows are lines of the output, in their order. Dots stand for what is left out.
	shows []string
}

// command matches one command of a script: a line, with the indented lines and the "done" below it.
var command = regexp.MustCompile(`(?m)^\S.*(?:\n(?: .*|done$))*`)

// sectionsOf returns the sections of a page that have code. A "console" block has commands after a
// dollar sign, with lines that they print. An "sh" block has only commands.
func sectionsOf(page string) (all []section) {
	for part := range strings.SplitSeq(page, "\n## ") {
		title, _, _ := strings.Cut(part, "\n")
		s := section{title: title}
		for _, block := range testguide.CommandBlocks(part) {
			switch {
			case block.NotRun != "":
			case block.Language == "sh":
				for _, script := range command.FindAllString(block.Code, -1) {
					s.steps = append(s.steps, step{script: script})
				}
			default:
				for _, shown := range strings.Split("\n"+block.Code, "\n$ ")[1:] {
					script, output, _ := strings.Cut(shown, "\n")
					s.steps = append(s.steps, step{script, slices.Collect(strings.Lines(output))})
				}
			}
		}
		if len(s.steps) > 0 {
			all = append(all, s)
		}
	}
	return all
}

// lacks returns the first line that an output does not have.
func (s step) lacks(output string) string {
	output = strings.Join(strings.Fields(output), " ")
	for _, line := range s.shows {
		for _, part := range strings.Split(strings.Join(strings.Fields(line), " "), "...") {
			_, rest, found := strings.Cut(output, strings.TrimSpace(part))
			if !found {
				return line
			}
			output = rest
		}
	}
	return ""
}
