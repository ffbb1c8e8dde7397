package agent

import (
	"slices"

	"github.com/conclave-secrets/conclave/agent/internal/volume"
)

// Readiness is the result of Probe.
type Readiness struct {
	// Ready says that an agent is running, has written all files, and is denied no secret.
	Ready bool `json:"ready"`
	// Problems say why the agent is not ready, or why its files may be out of date.
	Problems []string `json:"problems"`
}

// Probe returns the state of the agent that writes to a directory. It does not contact the cluster.
func Probe(directory string) (Readiness, error) {
	s, err := volume.CurrentStatus(directory)
	return Readiness{Ready: s.Ready, Problems: append([]string{}, s.Problems...)}, err
}

// report logs what is new, and updates the status.
func (d *daemon) report(ready bool, problems []error) {
	var texts []string
	for _, problem := range problems {
		if texts = append(texts, problem.Error()); !slices.Contains(d.problems, problem.Error()) {
			d.log("%v", problem)
		}
	}
	switch {
	case ready && (!d.ready || len(texts) == 0 && len(d.problems) > 0):
		d.log("ready")
	case !ready && d.ready:
		d.log("not ready")
	}
	if d.ready, d.problems = ready, texts; !ready && len(texts) == 0 {
		texts = []string{"waiting for the secrets"}
	}
	written := d.status != nil
	if err := d.writeStatus(ready, texts, false); err != nil && written {
		d.log("failed to write the status: %v", err)
	}
}

// writeStatus is told whether the files are about to change.
func (d *daemon) writeStatus(ready bool, problems []string, changing bool) error {
	s := volume.Status{Ready: ready, Problems: problems, Unannounced: changing || d.writeErr != nil || d.announcing() || !d.started && d.inherited}
	if old := d.status; old != nil && old.Ready == s.Ready && old.Unannounced == s.Unannounced && slices.Equal(old.Problems, s.Problems) {
		return nil
	}
	d.status = nil
	err := d.volume.SetStatus(s)
	if err == nil {
		d.status = &s
	}
	return err
}
