//go:build accept && linux

package speed

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// startVault starts three nodes of Vault with an audit log in a file.
func startVault(t *testing.T) *system {
	v := harness.StartVault(t, 3)
	s := &system{t: t, pids: v.PIDs, web: harness.HTTPS(t, v.CA), urls: []string{v.Address}, allURLs: v.Addresses, token: v.Token}
	s.must("PUT", "sys/audit/file", `{"type": "file", "options": {"file_path": %q}}`, filepath.Join(v.Dir, "audit.log"))
	s.prepare()
	return s
}

// changes is a way whose turns include the snapshots and the cleanup that they cause.
func (s *system) changes(x request, clients int) load.Way { return withRest(s.way(x, clients)) }

func snapshotsOf(t *testing.T, n *harness.Node) []string {
	found, err := filepath.Glob(filepath.Join(n.Dir, "raft", "snapshots", "*"))
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestAgainstVault sends the same requests to the leaders of both, then to all their nodes, and
// prints the table of docs/reference/performance.md.
func TestAgainstVault(t *testing.T) {
	testsize.Bench(t)
	vault := startVault(t)
	c := startCluster(t, harness.Options{})
	leader := c.Leader()
	ours := conclave(t, c, leader)
	config := c.Config(leader)
	config.Certificate, config.Key, config.Token = nil, nil, ours.token
	sdk := clienttest.Connect(t, config).KV("")
	allOurs, allVault := ours.at(ours.allURLs...), vault.at(vault.allURLs...)

	table := []string{
		"| operation | clients | CPU, Conclave | CPU, Vault | ratio | per second, Conclave | Vault | p50, Conclave | Vault | p99, Conclave | Vault |",
		"|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|",
	}
	var figures, targets []string
	for _, x := range []struct {
		name         string
		ours, vaults load.Way
		least        float64 // 0 if the row has no target
	}{
		{"HTTP read", ours.way(ours.read, 64), vault.way(vault.read, 64), 10.5},
		{"gRPC read", gets(sdk, ours.pids, 64), vault.way(vault.read, 64), 10.5},
		{"HTTP read", ours.way(ours.read, 1), vault.way(vault.read, 1), 4},
		{"write", ours.changes(ours.write, 64), vault.changes(vault.write, 64), 6.7},
		{"write", ours.changes(ours.write, 1), vault.changes(vault.write, 1), 4.2},
		{"login", ours.changes(ours.login, 16), vault.changes(vault.login, 16), 6.7},
		{"new token", ours.changes(ours.newToken, 16), vault.changes(vault.newToken, 16), 0},
		{"HTTP read on all nodes", allOurs.way(ours.read, 64), allVault.way(vault.read, 64), 0},
		{"write on all nodes", allOurs.changes(ours.write, 64), allVault.changes(vault.write, 64), 0},
	} {
		turn, before := 3*time.Second, snapshotsOf(t, leader)
		if x.ours.Rest > 0 {
			turn = 8 * time.Second
		}
		m := inTurns(t, 2, turn, x.ours, x.vaults)
		if x.ours.Rest > 0 && slices.Equal(before, snapshotsOf(t, leader)) {
			t.Errorf("the turns of %q with %d clients include no snapshot", x.name, x.ours.Workers)
		}
		our, their := m[0], m[1]
		name, ratio := fmt.Sprintf("%s at %d", x.name, x.ours.Workers), their.CPU/our.CPU
		t.Logf("%-15s Conclave %v; Vault %v", name, our, their)
		profile(t, c, strings.ReplaceAll(name, " ", "-"), x.ours)
		figures = append(figures, fmt.Sprintf("%s %.1fx", name, ratio))
		if x.least > 0 {
			targets = append(targets, fmt.Sprintf("%s %gx", name, x.least))
		}
		table = append(table, fmt.Sprintf("| %s | %d | %.0f µs | %.0f µs | %.1f | %.0f | %.0f | %s | %s | %s | %s |", x.name, x.ours.Workers,
			our.CPU, their.CPU, ratio, our.PerSecond, their.PerSecond,
			milliseconds(our.P50), milliseconds(their.P50), milliseconds(our.P99), milliseconds(their.P99)))
	}
	echo := startEcho(t)
	for _, clients := range []int{64, 1} {
		floor := inTurns(t, 2, 3*time.Second, ours.echoed(echo, ours.read, clients))[0]
		table = append(table, fmt.Sprintf("| empty HTTPS server | %d | %.0f µs | | | %.0f | | %s | | %s | |",
			clients, floor.CPU, floor.PerSecond, milliseconds(floor.P50), milliseconds(floor.P99)))
	}
	harness.Table(t, strings.Join(table, "\n"))
	harness.Figure(t, "the same requests to the leaders, or to all nodes, of two clusters of three nodes with audit logs and 10,000 secrets; two turns each, of 3 s for reads and of 8 s plus the cleanup for changes",
		"at least "+strings.Join(targets, ", "), "operations per second of server CPU against Vault, by clients: %s", strings.Join(figures, ", "))
}
