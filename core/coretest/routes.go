package coretest

import (
	"regexp"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// RouteName returns the verb and the whole pattern of a route.
func RouteName(mount string, r *engine.Route) string {
	return string(r.Verb) + " " + strings.TrimSuffix(mount, "/") + "/" + r.Pattern
}

var wildcard = regexp.MustCompile(`[*+]`)

// Fill replaces the wildcards of a pattern.
func Fill(pattern, with string) string { return wildcard.ReplaceAllLiteralString(pattern, with) }
