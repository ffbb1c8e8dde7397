package chartcheck

import (
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/conclave-secrets/conclave/internal/upgrade"
)

// VersionAt asks the node at a gRPC address for its version. The CA is in PEM.
type VersionAt func(address, ca string) (string, error)

// CheckVersions rejects an upgrade from an unsupported release, and one whose steps nobody has
// accepted. It asks the nodes, because neither a chart's version nor an image's tag says what runs.
// An earlier template counts too: a rolled-back upgrade can be tried again.
func (u *Upgrade) CheckVersions(now *Installation, versionAt VersionAt) error {
	if !now.initialized || u.Checksum == now.checksums[0] {
		return nil
	}
	var unaccepted string
	for _, pod := range slices.Sorted(maps.Keys(now.addresses)) {
		version, err := versionAt(net.JoinHostPort(now.addresses[pod], "8210"), now.ca)
		switch {
		case err != nil && !now.ready[pod] && !u.rolls(now): // a rollback repairs such a pod
		case err != nil:
			unaccepted = fmt.Sprintf("the pod %s may run an earlier release, because it does not report its version (%v)", pod, err)
		case upgrade.IsUnsupported(version):
			return fmt.Errorf("the pod %s", upgrade.Unsupported(pod))
		case upgrade.NeedsSteps(version):
			unaccepted = fmt.Sprintf("the pod %s runs version %s", pod, version)
		}
	}
	if unaccepted == "" || u.AcceptedSteps == upgrade.Release {
		return nil
	}
	return fmt.Errorf("%s, and %s has upgrade steps; read them in the changelog, run 'conclave operator upgrade-check' with the new CLI, "+
		"and then add --set acceptUpgradeSteps=%[2]s", unaccepted, upgrade.Release)
}
