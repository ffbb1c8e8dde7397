package cloudimport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"time"
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

// kubePage is how many Secrets of the maximum size fit into a response.
const kubePage = "50"

// KubeAPI reads from a Kubernetes API server.
type KubeAPI struct {
	url string
	get func(ctx context.Context, target string) ([]byte, error)
}

// KubeWithToken connects to an API server with a bearer token.
func KubeWithToken(transport http.RoundTripper, address, token string) *KubeAPI {
	api := &kubeapi.Client{URL: address, Transport: transport, Token: kubeapi.StaticToken(token)}
	return &KubeAPI{address, func(ctx context.Context, target string) ([]byte, error) {
		body, err := api.GetRaw(ctx, target)
		if failure, ok := errors.AsType[*kubeapi.Error](err); ok {
			err = (&cloud.Response{Status: failure.Code, Header: failure.Header, Host: "the Kubernetes API"}).Rejection(failure.Message)
		} else if err != nil {
			err = fault.Wrap(err, fault.Unavailable, "%s", cloud.Excerpt(err.Error()))
		}
		return body, err
	}}
}

// Kubectl sends the requests through kubectl, which knows every way to authenticate that a
// kubeconfig context can name.
func Kubectl(ctx context.Context, kubeContext string) (*KubeAPI, error) {
	run := func(ctx context.Context, args ...string) ([]byte, error) {
		out, err := exec.CommandContext(ctx, "kubectl", append(args, "--context="+kubeContext)...).Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			return nil, fmt.Errorf("kubectl failed: %s", cloud.Excerpt(string(failed.Stderr)))
		}
		return out, err
	}
	server, err := run(ctx, "config", "view", "--minify", "--output=jsonpath={.clusters[0].cluster.server}")
	get := func(ctx context.Context, target string) ([]byte, error) { return run(ctx, "get", "--raw="+target) }
	return &KubeAPI{strings.TrimSuffix(string(bytes.TrimSpace(server)), "/"), get}, err
}

type kubeSecret struct {
	Metadata struct {
		kubeapi.Meta
		CreationTimestamp time.Time
		ManagedFields     []struct {
			Time     time.Time
			FieldsV1 map[string]json.RawMessage
		}
	}
	Type string
	Data map[string][]byte
}

// Kubernetes imports the Secrets that match a label selector, as NAMESPACE/NAME. An empty namespace
// means all.
func Kubernetes(api *KubeAPI, namespace, selector string) *Source {
	collection := "/api/v1/secrets"
	if namespace != "" {
		collection = "/api/v1/namespaces/" + url.PathEscape(namespace) + "/secrets"
	}
	page := func(ctx context.Context, token string) ([]kubeSecret, string, error) {
		body, err := api.get(ctx, collection+"?"+url.Values{"limit": {kubePage}, "continue": {token}, "labelSelector": {selector}}.Encode())
		defer clear(body)
		var out struct {
			Kind     string
			Metadata struct{ Continue string }
			Items    []kubeSecret
		}
		if err == nil && (json.Unmarshal(body, &out) != nil || out.Kind != "SecretList") {
			err = cloud.Malformed(api.url)
		}
		for n := range out.Items {
			if s := &out.Items[n]; s.skip() != "" { // Helm releases are large
				s.Data = nil
			}
		}
		return out.Items, out.Metadata.Continue, err
	}
	list := func(ctx context.Context) (entries []entry, _ error) {
		all, err := allPages(ctx, page)
		for _, s := range all {
			entries = append(entries, s.entries(api.url)...)
		}
		return entries, err
	}
	return &Source{"kubernetes", api.url, "annotations, which can contain secret values", list}
}

func (k *kubeSecret) skip() string {
	switch m := &k.Metadata; {
	case m.DeletionTimestamp != "":
		return "it is being deleted"
	case m.Labels["app.kubernetes.io/managed-by"] == "conclave":
		return syncReason
	case k.Type == "kubernetes.io/service-account-token" || k.Type == "bootstrap.kubernetes.io/token":
		return "it is a token that Kubernetes manages"
	case strings.HasPrefix(k.Type, "helm.sh/"):
		return "it is the state of a Helm release"
	case m.Annotations["cert-manager.io/certificate-name"] != "":
		return "cert-manager renews it, so a copy would become outdated"
	}
	for _, owner := range k.Metadata.OwnerReferences {
		if owner.Controller && owner.Kind != "SealedSecret" { // its source cannot be read anywhere else
			return "the " + owner.Kind + " " + owner.Name + " manages it"
		}
	}
	if len(k.Data) == 0 {
		return "it has no data"
	}
	return ""
}

// changed estimates the age of the data. Kubernetes records only when each of its writers last
// changed the object.
func (k *kubeSecret) changed() time.Time {
	at := k.Metadata.CreationTimestamp
	for _, writer := range k.Metadata.ManagedFields {
		if (writer.FieldsV1["f:data"] != nil || writer.FieldsV1["f:stringData"] != nil) && writer.Time.After(at) {
			at = writer.Time
		}
	}
	return at
}

// entries returns one entry for the keys with text. A field cannot hold binary data, so each other
// key becomes a secret of its own.
func (k *kubeSecret) entries(server string) (all []entry) {
	name := k.Metadata.Namespace + "/" + k.Metadata.Name
	if reason := k.skip(); reason != "" {
		return []entry{{name: name, skip: reason}}
	}
	add := func(name string, value *conclavev1.Value) {
		s := &secret{
			value: value, origin: server + "/" + name, tags: k.Metadata.Labels, changed: k.changed(),
			originals: []original{{Name: name, ID: k.Metadata.UID, Version: k.Metadata.ResourceVersion}},
		}
		all = append(all, entry{name: name, path: name, read: func(context.Context) (*secret, error) { return s, nil }})
	}
	fields := map[string]string{}
	for key, data := range k.Data {
		if utf8.Valid(data) {
			fields[key] = string(data)
		} else {
			add(name+"/"+key, content.Value{Data: data, Binary: true}.KV())
		}
	}
	if len(fields) > 0 {
		add(name, content.Object(fields))
	}
	return all
}
