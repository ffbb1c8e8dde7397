package web

import (
	"maps"
	"slices"
)

// Pages returns the URLs of all pages, so that tests notice one that they do not visit.
func Pages() []string { return slices.Sorted(maps.Keys(pages)) }
