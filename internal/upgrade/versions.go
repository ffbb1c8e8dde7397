package upgrade

import (
	"fmt"

	"github.com/conclave-secrets/conclave/internal/version"
)

const (
	// NewestFormat is the newest storage format that this version supports. engine.Feature lists
	// what each format after OldestFormat adds.
	NewestFormat = 7
	// OldestFormat is that of PreviousRelease. This version reads earlier formats, but raises them
	// before it writes.
	OldestFormat = 7

	// PreviousRelease is the only earlier release that can run beside this version.
	PreviousRelease = "0.7.0"
	// Release is what this version leads to. An operator must accept its upgrade steps.
	Release = "0.8.0"
)

// precedes counts the development builds of a release as that release.
func precedes(reported, release string) bool { return version.Compare(reported, release+"-dev") < 0 }

// IsUnsupported reports whether a node's version cannot run beside this one.
func IsUnsupported(reported string) bool { return precedes(reported, PreviousRelease) }

// NeedsSteps reports whether the upgrade steps of Release apply to a node's version.
func NeedsSteps(reported string) bool { return precedes(reported, Release) }

const upgradeFirst = "install " + PreviousRelease + " on all nodes first, or stop all nodes and upgrade them together"

// Unsupported says what to do about a node whose version is too old.
func Unsupported(node string) string {
	return fmt.Sprintf("%s runs a version before %s; %s", node, PreviousRelease, upgradeFirst)
}

// UnsupportedFormat says what to do about a cluster whose storage format is below OldestFormat.
func UnsupportedFormat(format uint32) string {
	return fmt.Sprintf("the cluster has storage format %d, because a node or its follower cluster runs a version before %s; %s",
		format, PreviousRelease, upgradeFirst)
}

// Obstacle says why a node cannot take part in a rolling upgrade, or returns "". The format is that
// of its cluster, or 0 if it is unknown. An unknown version is empty.
func Obstacle(node, reported string, format uint32) string {
	switch {
	case format >= OldestFormat: // an older node is merely outdated
		return ""
	case reported != "" && IsUnsupported(reported):
		return Unsupported(node)
	case format != 0:
		return UnsupportedFormat(format)
	}
	return ""
}
