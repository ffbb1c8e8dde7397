package engine

import "github.com/conclave-secrets/conclave/internal/fault"

// Feature is stored data or behavior that a node of the previous release would misread or fail to
// enforce. Its value is the storage format that introduced it. To add one, declare a constant here,
// such as FeatureName Feature = 8, and check [Cluster.Supports] before writing such data. Reading
// needs no check.
type Feature uint32

// In reports whether a storage format includes the feature.
func (f Feature) In(format uint32) bool { return format >= uint32(f) }

// The features that rotation still checks.
const (
	FeaturePKI             Feature = 3
	FeatureRotationOptions Feature = 3
	FeatureSparedKeys      Feature = 4
	FeatureVariables       Feature = 4
	FeatureSchedules       Feature = 5
	FeatureServers         Feature = 5
	FeatureOverlap         Feature = 6
	FeatureRollouts        Feature = 6
	FeatureReceived        Feature = 7
)

// ErrVariablesFormat rejects the class variables in a cluster with an earlier format.
var ErrVariablesFormat = fault.New(fault.Precondition, "the class variables requires storage format %d: finish the upgrade of all nodes", FeatureVariables)
