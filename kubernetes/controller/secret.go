package controller

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

// The chart's admission policy knows these names too.
const (
	stateAnnotation       = kubeapi.Domain + "/state"
	managerLabel, manager = "app.kubernetes.io/managed-by", "conclave"
)

// state describes the data of a Secret. It is written together with the data, as in
//
//	{"revision":"v4-K7Q2M4XA","source":"9f86d081884c7d65","current":{"path":"secret/data/app","version":4},
//	 "inUse":{"path":"secret/data/app","version":3},"rolledOut":"v3-ZB5T2NQC"}
type state struct {
	// Revision changes with the data. It is random, so it reveals nothing about a value.
	Revision string `json:"revision"`
	Source   string `json:"source"`
	// Current is what the Secret has, and InUse is the oldest that a pod may have.
	Current version `json:"current"`
	InUse   version `json:"inUse"`
	// Targets and TargetsInUse are the same for the targets of references, by path.
	Targets      map[string]uint32 `json:"targets,omitempty"`
	TargetsInUse map[string]uint32 `json:"targetsInUse,omitempty"`
	// RolledOut is the last revision that all pods had.
	RolledOut string `json:"rolledOut,omitempty"`
	// Lease covers the data. Pods may still use what the Former leases cover.
	Lease  string   `json:"lease,omitempty"`
	Former []string `json:"former,omitempty"`
	// Leases and Stamp are those of agent.Value.
	Leases map[string]string `json:"leases,omitempty"`
	Stamp  string            `json:"stamp,omitempty"`
}

// leases returns the IDs of the leases that cover the data.
func (s *state) leases() []string {
	if s.Lease != "" {
		return []string{s.Lease}
	}
	return slices.Sorted(maps.Values(s.Leases))
}

type version struct {
	Path   string `json:"path"`
	Number uint32 `json:"version,omitempty"`
}

func newRevision(number uint32) string {
	if number == 0 {
		return rand.Text()[:8]
	}
	return fmt.Sprintf("v%d-%s", number, rand.Text()[:8])
}

type secret struct {
	Metadata kubeapi.Meta
	Data     map[string][]byte
}

func sameData(a, b map[string][]byte) bool { return maps.EqualFunc(a, b, bytes.Equal) }

// load reads the Secret. A worker without a state takes over the Secret's. Any other keeps its own,
// because the Secret may have been replaced by an older copy.
func (w *worker) load(ctx context.Context) error {
	s := new(secret)
	switch err := w.Kubernetes.Get(ctx, w.secretRef(), s); {
	case kubeapi.HasCode(err, http.StatusNotFound):
		w.secret = nil
		return nil
	case err != nil:
		return explain("read the Secret", err)
	}
	var stored state
	hasState := json.Unmarshal([]byte(s.Metadata.Annotations[stateAnnotation]), &stored) == nil && stored.Revision != ""
	switch m := s.Metadata; {
	case slices.ContainsFunc(m.OwnerReferences, func(o kubeapi.Owner) bool { return o.UID == w.Metadata.UID }):
	case hasState && len(m.OwnerReferences) == 0 && m.Labels[managerLabel] == manager: // backup tools restore no owners
		// The original may still exist elsewhere, so the copy must never revoke its leases.
		stored.Lease, stored.Former, stored.Leases, stored.Stamp = "", nil, nil, ""
		text, _ := json.Marshal(stored) // strings and numbers always encode
		patch := object{"metadata": object{"resourceVersion": m.ResourceVersion, "ownerReferences": w.owners(), "annotations": object{stateAnnotation: string(text)}}}
		if err := w.Kubernetes.Merge(ctx, w.secretRef(), patch, s); err != nil {
			return explain("adopt the restored Secret", err)
		}
		w.log.Info("adopted the restored Secret", "revision", stored.Revision)
	default:
		return fmt.Errorf("the Secret %s exists and does not belong to this resource: delete the Secret, or use another name", w.Metadata.Name)
	}
	if w.secret = s; hasState && w.state.Revision == "" {
		w.state, w.data = stored, s.Data
	}
	return nil
}

func (w *worker) owners() []kubeapi.Owner {
	return []kubeapi.Owner{{APIVersion: apiVersion, Kind: kind, Name: w.Metadata.Name, UID: w.Metadata.UID, Controller: true}}
}

// save makes the Secret have a state and data, unless the Secret has changed since it was loaded.
func (w *worker) save(ctx context.Context, next state, data map[string][]byte) (err error) {
	text, _ := json.Marshal(next) // strings and numbers always encode
	metadata, saved := object{"annotations": object{stateAnnotation: string(text)}}, new(secret)
	values := object{}
	for key, value := range data {
		values[key] = append([]byte{}, value...) // null would remove the key
	}
	switch old := w.secret; {
	case old == nil:
		metadata["name"], metadata["labels"] = w.Metadata.Name, object{managerLabel: manager}
		metadata["ownerReferences"] = w.owners()
		err = w.Kubernetes.Apply(ctx, w.secretRef(), object{"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": w.Spec.Type, "data": values}, saved)
	case old.Metadata.Annotations[stateAnnotation] == string(text) && sameData(old.Data, data):
		saved = old
	default:
		for key := range old.Data {
			if _, kept := data[key]; !kept {
				values[key] = nil
			}
		}
		metadata["resourceVersion"] = old.Metadata.ResourceVersion
		err = w.Kubernetes.Merge(ctx, w.secretRef(), object{"metadata": metadata, "data": values}, saved)
	}
	if err != nil {
		return explain("write the Secret", err)
	}
	if next.Revision != w.state.Revision {
		w.log.Info("wrote the Secret", "revision", next.Revision)
	}
	w.secret, w.state, w.data = saved, next, data
	return nil
}

// write puts the pending value into the Secret. Without a usable one, it restores the last data.
func (w *worker) write(ctx context.Context) error {
	v, next := w.pending, w.state
	var data map[string][]byte
	var err error
	if v != nil {
		data, err = w.Spec.render(v)
	}
	if v == nil || err != nil {
		if w.unusable = err; next.Revision == "" {
			return nil
		}
		return w.save(ctx, next, w.data)
	}
	w.unusable = nil
	next.Source, next.Current, next.Lease = w.Spec.source(), version{v.Path, v.Version}, ""
	if v.Lease != nil {
		next.Lease = v.Lease.ID
	}
	next.Leases, next.Stamp = map[string]string{}, v.Stamp
	for target, l := range v.Leases {
		next.Leases[target] = l.ID
	}
	next.Former = slices.DeleteFunc(slices.Concat(next.Former, w.state.leases()), func(id string) bool { return slices.Contains(next.leases(), id) })
	if next.Revision == "" { // the status remembers the version in use if the Secret was deleted
		if next.InUse = next.Current; w.Status.ConfirmedVersion > 0 {
			next.InUse.Number = min(w.Status.ConfirmedVersion, v.Version)
		}
	}
	if next.InUse.Path == v.Path { // the numbers start again if the secret was removed and re-created
		next.InUse.Number = min(next.InUse.Number, v.Version)
	}
	next.Targets, next.TargetsInUse = v.Targets, oldest(next.TargetsInUse, v.Targets)
	if next.Revision == "" || !sameData(data, w.data) {
		next.Revision = newRevision(v.Version)
	}
	if err := w.save(ctx, next, data); err != nil {
		return err
	}
	w.pending = nil
	return nil
}
