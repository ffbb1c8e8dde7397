package engine

import (
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ClassName is how people write the class of a secret, such as "tls-cert".
func ClassName(c conclavev1.Class) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(c.String(), "CLASS_"), "_", "-"))
}

// ClassNamed finds a class by its name.
func ClassNamed(name string) (conclavev1.Class, error) {
	var names []string
	for c := conclavev1.Class(1); conclavev1.Class_name[int32(c)] != ""; c++ {
		if ClassName(c) == name {
			return c, nil
		}
		names = append(names, ClassName(c))
	}
	return 0, fault.New(fault.Invalid, "unknown class; valid classes: %s", strings.Join(names, ", "))
}
