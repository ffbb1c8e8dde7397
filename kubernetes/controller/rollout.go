package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

// revisionPrefix and the name of a Secret are the annotation that rolls a workload.
const revisionPrefix = "sync." + kubeapi.Domain + "/"

// workload is a Deployment, a StatefulSet or a DaemonSet.
type workload struct {
	Metadata kubeapi.Meta
	Spec     struct {
		Replicas *int // nil for a DaemonSet
		Template struct {
			Metadata kubeapi.Meta
			Spec     struct{ TerminationGracePeriodSeconds int64 }
		}
	}
	Status struct {
		ObservedGeneration                                              int64
		Replicas, UpdatedReplicas, AvailableReplicas                    int
		DesiredNumberScheduled, UpdatedNumberScheduled, NumberAvailable int
		NumberMisscheduled                                              int
		Conditions                                                      []struct{ Type, Reason string }
	}
}

// progress returns how many pods the workload should have, and whether it has only available pods
// of its current template. Pods that are terminating are not counted.
func (l *workload) progress() (updated, wanted int, complete bool) {
	s := l.Status
	updated, wanted = s.UpdatedNumberScheduled, s.DesiredNumberScheduled
	available, others := s.NumberAvailable, s.NumberMisscheduled
	if l.Spec.Replicas != nil {
		updated, wanted, available, others = s.UpdatedReplicas, *l.Spec.Replicas, s.AvailableReplicas, s.Replicas-s.UpdatedReplicas
	}
	if s.ObservedGeneration < l.Metadata.Generation {
		return 0, wanted, false
	}
	return updated, wanted, updated == wanted && available >= wanted && others == 0
}

// isStalled reports whether Kubernetes has given up on the current template. Only Deployments say
// so.
func (l *workload) isStalled() bool {
	return l.Status.ObservedGeneration >= l.Metadata.Generation &&
		slices.ContainsFunc(l.Status.Conditions, func(c struct{ Type, Reason string }) bool { return c.Reason == "ProgressDeadlineExceeded" })
}

// rollout is the progress of a revision.
type rollout struct {
	// waiting says what the rollout waits for. It is empty once no pod can have older data.
	waiting string
	// drained is when the last old pods have terminated, once all workloads are complete.
	drained  time.Time
	revision string
	// replicas is the number of pods that the workloads should have.
	replicas int
	stalled  bool
}

// roll gives all workloads the revision, and updates w.rollout.
func (w *worker) roll(ctx context.Context) error {
	revision, key := w.state.Revision, revisionPrefix+w.Metadata.Name
	var waiting string
	var errs []error
	var grace time.Duration
	replicas, stalled := 0, false
	for _, ref := range w.Spec.Workloads {
		var l workload
		err := w.Kubernetes.Get(ctx, w.workloadRef(ref), &l)
		if err == nil && l.Spec.Template.Metadata.Annotations[key] != revision {
			err = w.restart(ctx, ref, key, &l)
		}
		updated, wanted, complete := l.progress()
		replicas, stalled = replicas+wanted, stalled || !complete && l.isStalled()
		if err != nil {
			errs = append(errs, explain("roll the "+ref.String(), err))
		} else if !complete && waiting == "" && w.state.RolledOut != revision {
			waiting = fmt.Sprintf("waiting for the %s: %d of %d pods are updated, and all must be available", ref, updated, wanted)
		}
		grace = max(grace, time.Duration(l.Spec.Template.Spec.TerminationGracePeriodSeconds)*time.Second)
	}
	switch r := &w.rollout; {
	case len(errs) > 0:
		*r = rollout{waiting: errors.Join(errs...).Error()}
	case waiting != "" || w.state.RolledOut == revision:
		*r = rollout{waiting: waiting}
	case r.revision != revision:
		*r = rollout{waiting: "waiting for the old pods to terminate", drained: time.Now().Add(grace), revision: revision}
	case !time.Now().Before(r.drained):
		r.waiting = ""
	}
	w.rollout.replicas, w.rollout.stalled = replicas, stalled
	return errors.Join(errs...)
}

// restart sets the annotation that makes Kubernetes replace the pods of a workload.
func (w *worker) restart(ctx context.Context, ref workloadRef, key string, into *workload) error {
	next := w.state
	next.RolledOut, w.rollout = "", rollout{} // a workload was added, or was rolled back
	if err := w.save(ctx, next, w.data); err != nil {
		return err
	}
	patch := object{"spec": object{"template": object{"metadata": object{"annotations": object{key: next.Revision}}}}}
	if err := w.Kubernetes.Merge(ctx, w.workloadRef(ref), patch, into); err != nil {
		return err
	}
	w.log.Info("started a rollout", "workload", ref.String(), "revision", next.Revision)
	return nil
}
