package engine

// Feature is stored data or behavior that a node of the previous release would misread or fail to
// enforce. Its value is the storage format that introduced it. To add one, declare a constant here,
// such as FeatureName Feature = 8, and check [Cluster.Supports] before writing such data. Reading
// needs no check.
type Feature uint32

// In reports whether a storage format includes the feature.
func (f Feature) In(format uint32) bool { return format >= uint32(f) }
