package chartcheck

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

// Installation is the state of a release before an upgrade.
type Installation struct {
	name, storageSize, storageClass string
	sealSecret                      string
	replicas                        int
	initialized                     bool
	// checksums identify the current pod template and the earlier ones.
	checksums []string
	ready     map[string]bool
	// addresses has the IP address of each pod that has one, and ca the cluster's CA in PEM.
	addresses map[string]string
	ca        string
}

// Getter reads an object or a collection, as kubeapi.Client.Get does.
type Getter func(ctx context.Context, r kubeapi.Ref, out any) error

type statefulSet struct {
	Metadata kubeapi.Meta
	Spec     struct {
		Replicas int
		Selector struct{ MatchLabels map[string]string }
		Template struct {
			Metadata kubeapi.Meta
			Spec     struct{ Volumes []volume }
		}
		VolumeClaimTemplates []struct {
			Spec struct {
				StorageClassName string
				Resources        struct{ Requests struct{ Storage string } }
			}
		}
	}
}

func (s *statefulSet) checksum() string { return s.Spec.Template.Metadata.Annotations["checksum/pod"] }

type volume struct {
	Name   string
	Secret struct{ SecretName string }
}

type condition struct{ Type, Status string }

// Find returns the installation that the upgrade would change, or nil if there is none.
func (u *Upgrade) Find(ctx context.Context, get Getter, namespace string) (*Installation, error) {
	read := func(version, resource, name string, out any) error {
		return get(ctx, kubeapi.Ref{APIVersion: version, Resource: resource, Namespace: namespace, Name: name}, out)
	}
	var sets struct{ Items []statefulSet }
	if err := read("apps/v1", "statefulsets", "", &sets); err != nil {
		return nil, err
	}
	set := u.pick(sets.Items)
	if set == nil {
		return nil, nil
	}
	var ca struct{ Data map[string]string }
	if err := read("v1", "configmaps", u.CAConfigMap, &ca); err != nil && !kubeapi.HasCode(err, http.StatusNotFound) {
		return nil, err
	}
	var revisions struct{ Items []struct{ Data statefulSet } }
	var pods struct {
		Items []struct {
			Metadata kubeapi.Meta
			Status   struct {
				Conditions []condition
				PodIP      string
			}
		}
	}
	if err := errors.Join(read("apps/v1", "controllerrevisions", "", &revisions), read("v1", "pods", "", &pods)); err != nil {
		return nil, err
	}
	now := &Installation{name: set.Metadata.Name, replicas: set.Spec.Replicas, checksums: []string{set.checksum()}, ready: map[string]bool{}}
	now.addresses, now.ca = map[string]string{}, ca.Data["ca.crt"]
	for _, claim := range set.Spec.VolumeClaimTemplates {
		now.storageSize, now.storageClass = claim.Spec.Resources.Requests.Storage, claim.Spec.StorageClassName
	}
	for _, v := range set.Spec.Template.Spec.Volumes {
		if v.Name == "seal" {
			now.sealSecret = v.Secret.SecretName
		}
	}
	for _, r := range revisions.Items { // a checksum covers the StatefulSet's name
		now.checksums = append(now.checksums, r.Data.checksum())
	}
	for _, p := range pods.Items {
		owned := slices.ContainsFunc(p.Metadata.OwnerReferences, func(o kubeapi.Owner) bool { return o.UID == set.Metadata.UID })
		if owned && p.Status.PodIP != "" {
			now.addresses[p.Metadata.Name] = p.Status.PodIP
		}
		if owned && p.Metadata.DeletionTimestamp == "" && slices.Contains(p.Status.Conditions, condition{"Ready", "True"}) {
			now.ready[p.Metadata.Name] = true
		}
	}
	now.initialized = ca.Data["cluster-id"] != "" || len(now.ready) > 0
	return now, nil
}

// pick also finds the release's StatefulSet if the upgrade renames it.
func (u *Upgrade) pick(sets []statefulSet) (found *statefulSet) {
	for _, s := range sets {
		if s.Metadata.Name == u.Name {
			return &s
		}
		if l := s.Spec.Selector.MatchLabels; l["app.kubernetes.io/name"] == "conclave" && l["app.kubernetes.io/instance"] == u.Release {
			found = &s
		}
	}
	return found
}
