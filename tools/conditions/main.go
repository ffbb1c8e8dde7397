// Command conditions checks the Go code that is new or changed since a commit, including files that
// are not committed yet. Run it in the root of the repository:
//
//	conditions COMMIT
//
// A condition has at most three terms, and the initializer of an if statement assigns only what the
// condition tests. Code that the commit already had is accepted, even if it moved to another file.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
)

func main() {
	if err := run(os.Stdout, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(out io.Writer, args []string) error {
	if len(args) != 1 {
		return errors.New("usage: conditions COMMIT")
	}
	oldFiles, newFiles, err := changedFiles(args[0])
	if err != nil {
		return err
	}
	before, err := findViolations(oldFiles)
	if err != nil {
		return fmt.Errorf("in commit %s: %w", args[0], err)
	}
	after, err := findViolations(newFiles)
	if err != nil {
		return err
	}
	added := addedViolations(before, after)
	for _, v := range added {
		fmt.Fprintf(out, "%s: %s\n", v.position, v.message)
	}
	if len(added) > 0 {
		return errors.New("rewrite these conditions; see CONTRIBUTING.md#conditions")
	}
	return nil
}

// addedViolations returns the violations whose code occurs more often than before. It returns all
// copies of such code, because it cannot tell which copy is the new one.
func addedViolations(before, after []violation) (added []violation) {
	growth := map[string]int{}
	for _, v := range before {
		growth[v.code]--
	}
	for _, v := range after {
		growth[v.code]++
	}
	for _, v := range after {
		if growth[v.code] > 0 {
			added = append(added, v)
		}
	}
	return added
}
