package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// runChosenTests is make test with P and RUN. It includes heavy and end-to-end tests.
func runChosenTests(out io.Writer, packages []string, pattern string) error {
	if len(packages) == 0 {
		return errors.New("RUN needs a package, as in: make test P=./core RUN=TestName")
	}
	tags, err := tagsFor(packages, pattern)
	if err != nil {
		return err
	}
	listed, err := goList(tags, "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}\n{{end}}", packages)
	if err != nil {
		return err
	}
	if len(listed) == 0 {
		return fmt.Errorf("%s has no tests; %s lists the tests of each feature", strings.Join(packages, " "), tablePath)
	}
	r := newResults()
	c := short.command(append([]string{"-json", uncached, "-tags=" + tags, "-run=" + pattern}, listed...)...)
	if err := errors.Join(r.record(out, logFile("chosen"), len(listed), c), r.finish(out)); err != nil {
		return err
	}
	if !slices.ContainsFunc(r.inOrder, func(x *result) bool { return x.name != "" }) {
		return fmt.Errorf("no test in %s matches %q", strings.Join(packages, " "), pattern)
	}
	return nil
}

var faultsConstraint = regexp.MustCompile(`(?m)^//go:build .*\bfaults\b`)

// tagsFor adds the tag faults only if a chosen test needs it. That tag changes internal/inject, so
// most packages could not be taken from the cache of make build.
func tagsFor(packages []string, pattern string) (string, error) {
	topLevel, _, _ := strings.Cut(pattern, "/")
	chosen, err := regexp.Compile(topLevel)
	if err != nil {
		return "", fmt.Errorf("RUN must be a regular expression: %w", err)
	}
	excluded, err := goList("accept", "{{range .IgnoredGoFiles}}{{$.Dir}}/{{.}}\n{{end}}", packages)
	if err != nil {
		return "", err
	}
	for _, file := range excluded {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		if !faultsConstraint.Match(text) {
			continue
		}
		for _, function := range testFunction.FindAllSubmatch(text, -1) {
			if chosen.Match(function[1]) {
				return "accept,faults", nil
			}
		}
	}
	return "accept", nil
}

// goList returns the lines that go list prints for the packages.
func goList(tags, format string, packages []string) ([]string, error) {
	list := exec.Command("go", append([]string{"list", "-tags=" + tags, "-f", format}, packages...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w; P names directories, as in P=./core", err)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }), nil
}
