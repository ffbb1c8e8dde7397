package controller

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	apiVersion = kubeapi.Domain + "/v1alpha1"
	kind       = "SyncedSecret"
	plural     = "syncedsecrets"
)

type object = kubeapi.Object

// resource is a SyncedSecret. The API server has validated it and filled in the defaults, by the
// definition in the Helm chart.
type resource struct {
	Metadata kubeapi.Meta
	Spec     spec
	Status   status
}

type spec struct {
	ServiceAccountName, Role, AuthPath, Namespace string
	Path, Type                                    string
	Templates                                     map[string]string
	Workloads                                     []workloadRef
}

type workloadRef struct{ Kind, Name string }

func (r workloadRef) String() string { return r.Kind + " " + r.Name }

// ref names an object in the namespace of the resource.
func (r *resource) ref(apiVersion, resource, name string) kubeapi.Ref {
	return kubeapi.Ref{APIVersion: apiVersion, Resource: resource, Namespace: r.Metadata.Namespace, Name: name}
}

func (r *resource) secretRef() kubeapi.Ref { return r.ref("v1", "secrets", r.Metadata.Name) }

func (r *resource) workloadRef(w workloadRef) kubeapi.Ref {
	return r.ref("apps/v1", strings.ToLower(w.Kind)+"s", w.Name)
}

// source identifies the settings that decide what the Secret contains. No value goes into it.
func (s *spec) source() string {
	text, _ := json.Marshal([]any{s.Path, s.Templates}) // strings always encode
	return fmt.Sprintf("%.8x", sha256.Sum256(text))
}

// maxSecret is the limit of Kubernetes for the data of a Secret.
const maxSecret = 1 << 20

var secretKey = lazyregexp.New(`^\.?[-_a-zA-Z0-9][-._a-zA-Z0-9]{0,251}$`)

// render returns the data of the Secret.
func (s *spec) render(v *agent.Value) (map[string][]byte, error) {
	fields, data := v.Fields, map[string][]byte{}
	if fields == nil {
		fields = map[string]string{"value": v.Whole}
	}
	size := 0
	for _, key := range slices.Sorted(maps.Keys(s.Templates)) {
		var err error
		if data[key], err = (&agent.Template{Text: s.Templates[key]}).Render(key, fields); err != nil {
			return nil, fmt.Errorf("template %w", err)
		}
		if size += len(data[key]); size > maxSecret {
			return nil, fmt.Errorf("the templates give more than the %d MiB that a Secret can have", maxSecret>>20)
		}
	}
	if len(s.Templates) == 0 {
		for field, value := range fields {
			data[field] = []byte(value)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(data)) {
		if !secretKey.MatchString(key) {
			return nil, fmt.Errorf("%.80q is not a valid key of a Secret: name the keys in spec.templates, with letters, digits, hyphens, underscores and dots", key)
		}
	}
	return data, nil
}
