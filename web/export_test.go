package web

import (
	"maps"
	"slices"
)

// Pages returns the URLs of all pages, so that tests notice one that they do not visit.
func Pages() []string { return slices.Sorted(maps.Keys(pages)) }

// AlarmTitle is exported because an alarm about a node takes several nodes and a long silence.
var AlarmTitle = alarmTitle
