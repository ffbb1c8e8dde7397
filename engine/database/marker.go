package database

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A primary that was replaced by its follower cluster does not know that until the two reach each
// other, but both may reach the database. So a promoted cluster leaves a marker there before its
// first change: an account that cannot log in, named by the connection and the epoch.
//
//	conclave_1a2b3c4d_e00000011

var errReplaced = fault.New(fault.Precondition, "a cluster of a later epoch manages the database, because this cluster's follower was promoted; run 'conclave operator dr status'")

// claim fails if a server has the marker of a later promotion than the fence's, and otherwise makes
// sure that it has this one. An account that may not read or create markers goes on without.
func claim(ctx context.Context, server driver.Server, connection string, f engine.Fence) error {
	markers, ok := server.(driver.Markers)
	if !ok || !f.Paired && f.Promoted == 0 {
		return nil
	}
	sum := sha256.Sum256([]byte(f.Origin + "/" + connection))
	prefix := fmt.Sprintf("conclave_%x_e", sum[:4])
	mine := fmt.Sprintf("%s%08d", prefix, f.Promoted)
	all, err := markers.Markers(ctx, prefix)
	switch {
	case slices.ContainsFunc(all, func(name string) bool { return len(name) == len(mine) && name > mine }):
		return errReplaced
	case err == nil && f.Promoted != 0 && !slices.Contains(all, mine):
		err = markers.Mark(ctx, mine)
	}
	if fault.Is(err, fault.Precondition) {
		return nil
	}
	return err
}
