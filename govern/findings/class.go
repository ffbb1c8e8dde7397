package findings

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// classes are those that a finding can have. A finding is one credential, never a set of variables.
var classes = func() (names []string) {
	for c := conclavev1.Class(1); conclavev1.Class_name[int32(c)] != ""; c++ {
		if c != conclavev1.Class_CLASS_VARIABLES {
			names = append(names, engine.ClassName(c))
		}
	}
	return names
}()

func checkClass(name string) error {
	if !slices.Contains(classes, name) {
		return fault.New(fault.Invalid, "unknown class; valid classes: %s", strings.Join(classes, ", "))
	}
	return nil
}
