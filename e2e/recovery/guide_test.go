//go:build accept && linux

package recovery

import (
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

const guidePage = "operate/recovery.md"

// The sections of the guide that have commands.
const (
	startNode         = "Start a node"
	unsealCluster     = "Unseal the cluster"
	freeSpace         = "Free up space"
	correctClocks     = "Correct the clocks"
	changeAddresses   = "Change all addresses"
	removeNode        = "Remove the node"
	joinNode          = "Join an empty node"
	recoverSurvivor   = "Recover a survivor"
	restoreSnapshot   = "Restore a snapshot"
	replayAndConfirm  = "Replay and confirm"
	replaceShares     = "Replace key shares"
	renewCertificates = "Renew expired certificates"
)

var guideTitles = []string{
	startNode, unsealCluster, freeSpace, correctClocks, changeAddresses, removeNode, joinNode,
	recoverSurvivor, restoreSnapshot, replayAndConfirm, replaceShares, renewCertificates,
}

// guideSteps returns the commands of some sections of the guide, for one node.
func guideSteps(t testing.TB, node string, titles ...string) (steps []step) {
	t.Helper()
	sections := sectionsOf(strings.ReplaceAll(testguide.Document(t, guidePage), "\n### ", "\n## "))
	if !slices.EqualFunc(sections, guideTitles, func(s section, title string) bool { return s.title == title }) {
		t.Fatalf("the sections with commands in %s are not %q", guidePage, guideTitles)
	}
	for _, title := range titles {
		for _, s := range sections[slices.Index(guideTitles, title)].steps {
			steps = append(steps, step{strings.ReplaceAll(s.script, "$NODE", node), s.shows})
		}
	}
	return steps
}

// statusShows waits until the status has some lines.
func statusShows(lines ...string) []step {
	return []step{{"conclave operator status --timeout 2s", lines}}
}
