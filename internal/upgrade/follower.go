package upgrade

import (
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// hasFollower reports whether the partner of a cluster receives its writes, or is meant to.
func hasFollower(s *conclavev1.ReplicationStatus) bool {
	return s.GetPartner() != "" && (s.Role == "primary" || s.Role == "switching")
}

// FormatProblem says why the storage formats of a pair stop its replication, or returns "". A
// primary sends nothing that its follower would misread.
func FormatProblem(s *conclavev1.ReplicationStatus) string {
	ofPrimary, ofFollower := s.PartnerFormat, s.Format
	if hasFollower(s) {
		ofPrimary, ofFollower = s.Format, s.PartnerFormat
	} else if s.Role != "follower" {
		return ""
	}
	if ofFollower == 0 || ofFollower >= ofPrimary {
		return ""
	}
	return fmt.Sprintf("the follower has storage format %d and receives no writes, because the primary has format %d; "+
		"upgrade all nodes of the follower", ofFollower, ofPrimary)
}

// FollowerWarning says what an upgrade to this version must consider about the other cluster of a
// pair, and how to continue. It returns "" if there is nothing to consider.
func FollowerWarning(s *conclavev1.ReplicationStatus) string {
	if problem := FormatProblem(s); problem != "" {
		return problem
	}
	switch {
	case !hasFollower(s):
		return ""
	case s.PartnerFormat >= NewestFormat:
		return ""
	case s.PartnerFormat != 0:
		return fmt.Sprintf("the follower cluster %s has storage format %d, so this cluster does not raise its format to %d; "+
			"upgrade all nodes of the follower", s.Partner, s.PartnerFormat, NewestFormat)
	}
	return fmt.Sprintf("the follower cluster %s is not connected, and this cluster raises no storage format without it; "+
		"reconnect and upgrade the follower, or run 'conclave operator dr unpair' if it is permanently lost", s.Partner)
}
