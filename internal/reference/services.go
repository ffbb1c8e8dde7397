package reference

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Services names the environments of dependents in a sentence. It returns "" if there are none.
func Services(visible []*conclavev1.Dependent, hidden int) string {
	var names []string
	for _, d := range visible {
		names = append(names, d.Service+" ("+d.Environment+")")
	}
	slices.Sort(names)
	if names = slices.Compact(names); hidden == 1 {
		names = append(names, "1 service that you cannot read")
	} else if hidden > 1 {
		names = append(names, fmt.Sprintf("%d services that you cannot read", hidden))
	}
	if n := len(names); n > 1 {
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return strings.Join(names, "")
}
