package main

import (
	"os"
	"strconv"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// With CONCLAVE_FORMAT, a node stands in for a release with that storage format, as in the
// simulation.
func init() {
	if format, err := strconv.ParseInt(os.Getenv("CONCLAVE_FORMAT"), 10, 64); err == nil {
		inject.Simulate(earlierRelease{format})
	}
}

type earlierRelease struct{ format int64 }

func (r earlierRelease) Size(name string, shipped int64) int64 {
	if name == "format" || name == "oldest format" {
		return min(shipped, r.format)
	}
	return shipped
}

func (earlierRelease) Reached(string, []any) {}

func (earlierRelease) During(string) (end func()) { return func() {} }
