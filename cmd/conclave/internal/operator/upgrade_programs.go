package operator

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// runProcess is a running "conclave run". Release 0.7.0 stores its group and how it takes changes,
// but no route returns either.
type runProcess struct {
	client.Reader
	pid string
}

// secretInUse is a KV secret with the processes that use it. The path includes the mount.
type secretInUse struct {
	path, readersRoute string
	processes          []runProcess
}

// runInstance matches the instance ID of a "conclave run", which ends in its process ID.
var runInstance = lazyregexp.New(`-pid(\d+)$`)

// secretsInUse returns each running "conclave run" of the namespace once, with the variables of its
// service if it has those. It searches only at the first call.
func (s *stepSearch) secretsInUse(ctx context.Context) []secretInUse {
	if s.listedRuns != nil {
		return s.inUse
	}
	s.listedRuns = map[string]bool{}
	var configs, others []secretInUse
	for _, secret := range s.kvSecrets(ctx) {
		if path.Base(secret.path) == reference.Config {
			configs = append(configs, secret)
		} else {
			others = append(others, secret)
		}
	}
	unread, failure := 0, error(nil)
	for _, secret := range slices.Concat(configs, others) {
		var all client.Readers
		if err := cli.Request(ctx, s.cluster, "read", secret.readersRoute, nil, &all); err != nil && !errors.Is(err, client.ErrNotFound) {
			unread, failure = unread+1, err
		}
		s.addRuns(secret, all.Readers)
	}
	if unread > 0 {
		s.addFailure("the programs that use "+cli.Plural(unread, "secret"), failure)
	}
	return s.inUse
}

// addRuns skips an untracked reader, because nothing says that it still runs.
func (s *stepSearch) addRuns(secret secretInUse, readers []client.Reader) {
	for _, r := range readers {
		found := runInstance.FindStringSubmatch(r.Instance)
		if found != nil && !r.Untracked && !s.listedRuns[r.Instance] {
			secret.processes, s.listedRuns[r.Instance] = append(secret.processes, runProcess{r, found[1]}), true
		}
	}
	if len(secret.processes) > 0 {
		s.inUse = append(s.inUse, secret)
	}
}

func (s *stepSearch) kvSecrets(ctx context.Context) (all []secretInUse) {
	mounts, err := s.cluster.Sys().ListMounts(ctx, new(conclavev1.ListMountsRequest))
	if err != nil {
		s.addFailure("the running programs", err)
	}
	for _, m := range mounts.GetMounts() {
		readAt, isKV := map[string]string{"kv": "data/", "kv-v1": ""}[m.Type]
		if !isKV {
			continue
		}
		mount := strings.TrimSuffix(m.Path, "/")
		inventory, err := s.cluster.Inventory(ctx, &conclavev1.InventoryRequest{Path: mount})
		if err != nil {
			s.addFailure("the programs that use "+mount+"/", err)
		}
		for _, entry := range inventory.GetCredentials() {
			route := "sys/readers/" + mount + "/" + readAt + strings.TrimPrefix(entry.Path, mount+"/")
			all = append(all, secretInUse{path: entry.Path, readersRoute: route})
		}
	}
	return all
}

// findProgramsToCheck is one of stepChecks. It names every "conclave run" outside a pod, and leaves
// the decision to the operator, who can see its flags.
func findProgramsToCheck(ctx context.Context, s *stepSearch) {
	for _, secret := range s.secretsInUse(ctx) {
		processes := slices.DeleteFunc(slices.Clone(secret.processes), runProcess.isInPod)
		if len(processes) == 0 {
			continue
		}
		s.add(fmt.Sprintf("conclave run with %s, on %s", secret.path, placesOf(processes)),
			"without --group, --check, --signal or --on-change restart, the new client will not restart its command; "+
				"add --group NAME for a long-running program, and --on-change ignore for a job. "+
				"Release 0.7.0 does not show these flags, so this step is listed even if they are set", "conclave read "+advice.Quote(secret.readersRoute))
	}
}

// placesOf returns the hosts and process IDs of the first few.
func placesOf(all []runProcess) string {
	const most = 5
	var places []string
	for _, p := range all {
		places = append(places, fmt.Sprintf("%s (PID %s)", p.Host, p.pid))
	}
	slices.Sort(places)
	if len(places) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(places[:most], ", "), len(places)-most)
	}
	return strings.Join(places, ", ")
}
