// Package chartcheck decides whether an upgrade of the Helm chart is safe for the running cluster.
// See docs/internals/design/cluster.md#chart-upgrades.
package chartcheck

import (
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
)

// Upgrade describes the manifests that are about to be applied. The chart may be newer than this
// program, so fields can only be added.
type Upgrade struct {
	Release string `json:"release"`
	// Name is that of the StatefulSet.
	Name        string `json:"name"`
	CAConfigMap string `json:"ca_config_map"`
	Replicas    int    `json:"replicas"`
	// Checksum identifies the pod template.
	Checksum     string `json:"checksum"`
	StorageSize  string `json:"storage_size"`
	StorageClass string `json:"storage_class"`
	SealSecret   string `json:"seal_secret"`
	// AcceptedSteps is the release whose upgrade steps an operator has accepted.
	AcceptedSteps string `json:"accepted_steps"`
	// HasSealKey says that SealKeyFile exists.
	HasSealKey bool `json:"-"`
}

// SealKeyFile is where the chart mounts the key of the new SealSecret.
const SealKeyFile = "/var/run/secrets/conclave-seal/key"

// HowToSkip ends the errors that an operator may override.
const HowToSkip = "skip the check with --no-hooks or upgradeCheck=false"

// Check returns all reasons against the upgrade.
func (u *Upgrade) Check(now *Installation) error {
	if now.name != u.Name {
		return fmt.Errorf("renaming the StatefulSet from %s to %s would replace the cluster with an empty one; set fullnameOverride to %[1]s", now.name, u.Name)
	}
	var problems []error
	add := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }
	if canonicalSize(now.storageSize) != canonicalSize(u.StorageSize) {
		add("storage.size cannot change; keep %s, and resize each PersistentVolumeClaim instead", now.storageSize)
	}
	if now.storageClass != u.StorageClass {
		add("storage.className cannot change; keep %q", now.storageClass)
	}
	if !now.initialized {
		return errors.Join(problems...)
	}
	rolls, shrinks := u.rolls(now), u.Replicas < now.replicas
	// Pods start without the Secret, and their peers unseal them, so the rollout would succeed.
	if rolls && now.sealSecret != "" && u.SealSecret != "" && u.SealSecret != now.sealSecret && !u.HasSealKey {
		add("the Secret %s does not exist or has no entry named key, so auto-unseal would stop working; create it first, or keep seal.keySecret=%s", u.SealSecret, now.sealSecret)
	}
	if 2*u.Replicas <= now.replicas {
		add("scaling from %d to %d replicas would lose the quorum; more than half of the pods must remain in each step", now.replicas, u.Replicas)
	} else if rolls && shrinks {
		add("restarting pods while others are scaled away would lose the quorum; change replicas in a separate upgrade")
	}
	if (rolls || shrinks) && now.replicas > 1 {
		for i := range min(u.Replicas, now.replicas) {
			if pod := fmt.Sprint(u.Name, "-", i); !now.ready[pod] {
				add("the pod %s is not ready, so stopping another could lose the quorum; wait for it, or if this upgrade repairs it, %s", pod, HowToSkip)
			}
		}
	}
	return errors.Join(problems...)
}

// rolls is false for a known template, which is either the current one or a rollback.
func (u *Upgrade) rolls(now *Installation) bool { return !slices.Contains(now.checksums, u.Checksum) }

// canonicalSize gives equal quantities the same form. Kubernetes stores 1.5Gi as 1536Mi.
func canonicalSize(quantity string) string {
	number, binary := strings.CutSuffix(quantity, "i")
	base, units := big.NewRat(1000, 1), "kMGTPE"
	if binary {
		base, units = big.NewRat(1024, 1), "KMGTPE"
	}
	digits := strings.TrimRight(number, units+"m")
	size, ok := new(big.Rat).SetString(digits)
	if !ok {
		return quantity
	}
	switch unit := number[len(digits):]; unit {
	case "":
	case "m":
		size.Quo(size, base)
	default:
		for range strings.Index(units, unit) + 1 {
			size.Mul(size, base)
		}
	}
	return size.String()
}
