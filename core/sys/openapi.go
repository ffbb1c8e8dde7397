package sys

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// The routes, as a document in OpenAPI 3 that programs make clients and forms of.

type apiDocument struct {
	OpenAPI string `json:"openapi"`
	Info    struct {
		Title   string `json:"title"`
		About   string `json:"description"`
		Version string `json:"version"`
		License struct {
			Name string `json:"name"`
			URL  string `json:"url"`
		} `json:"license"`
	} `json:"info"`
	Paths map[string]map[string]any `json:"paths"`
}

type apiOperation struct {
	Summary    string         `json:"summary"`
	ID         string         `json:"operationId"`
	Tags       []string       `json:"tags"`
	Parameters []apiParameter `json:"parameters,omitempty"`
	Body       *apiBody       `json:"requestBody,omitempty"`
	Responses  map[string]any `json:"responses"`
}

type apiParameter struct {
	Name     string    `json:"name"`
	In       string    `json:"in"`
	Required bool      `json:"required,omitempty"`
	Schema   apiSchema `json:"schema"`
}

type apiSchema struct {
	Type       string                `json:"type"`
	Items      *apiSchema            `json:"items,omitempty"`
	Properties map[string]*apiSchema `json:"properties,omitempty"`
}

type apiBody struct {
	Content map[string]map[string]*apiSchema `json:"content"`
}

// openAPI describes the routes of all mounts that the caller may do anything in.
func (s *Store) openAPI(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Document, error) {
	table, err := s.mounts.Table(state.Whole(call.Tx).View)
	if err != nil {
		return nil, err
	}
	d := apiDocument{OpenAPI: "3.0.2", Paths: map[string]map[string]any{}}
	d.Info.Title, d.Info.Version = "Conclave", engine.VaultVersion
	d.Info.About = "HTTP API that gives you full access to Conclave. All API routes are prefixed with `/v1/`."
	d.Info.License.Name, d.Info.License.URL = "Apache 2.0", "https://www.apache.org/licenses/LICENSE-2.0"
	id, from := access.CallerOf(ctx), access.CalledBy(ctx).From
	visible, err := s.mounts.Visible(ctx, call)
	if err != nil {
		return nil, err
	}
	mounts := maps.Clone(s.mounts.BuiltIn)
	for _, e := range visible {
		if m := table.ByPath[e.Mount.Path]; m != nil {
			mounts[e.Mount.Path] = m
		}
	}
	for path, m := range mounts {
		for i := range m.Engine.Routes {
			r := &m.Engine.Routes[i]
			fixed, _, _ := strings.Cut(path+"/"+r.Pattern, "*")
			fixed, _, _ = strings.Cut(fixed, "+")
			if r.RootNamespace && state.Whole(call.Tx).View.Namespace() != "" || !r.Anonymous && !r.Open && (id == nil || !id.ACL.Reaches(from+strings.TrimSuffix(fixed, "/"), call.Now)) {
				continue
			}
			d.add(path, r)
		}
	}
	text, err := engine.JSON(d)
	return &conclavev1.Document{ContentType: "application/json", Text: string(text.Object)}, err
}

var apiMethods = map[engine.Verb]string{
	engine.Read: "get", engine.List: "get", engine.Write: "post", engine.Patch: "patch", engine.Delete: "delete",
}

var apiWord = regexp.MustCompile(`[^a-z0-9]+`)

func (d *apiDocument) add(mount string, r *engine.Route) {
	method := apiMethods[r.Verb]
	if method == "" {
		return
	}
	path := "/" + templateOf(mount, r)
	if r.Verb == engine.List {
		path += "/" // a list of what a path holds is another operation than reading it
	}
	at := d.Paths[path]
	if at == nil {
		at = map[string]any{}
		if r.Sudo {
			at["x-vault-sudo"] = true
		}
		if r.Anonymous || r.Open {
			at["x-vault-unauthenticated"] = true
		}
		if r.Exists != nil {
			at["x-vault-create-supported"] = true
		}
		d.Paths[path] = at
	}
	group, _, _ := strings.Cut(mount, "/")
	if group != "sys" && group != "auth" && group != "identity" {
		group = "secrets"
	}
	o := &apiOperation{
		Summary: r.Summary, ID: strings.Trim(apiWord.ReplaceAllString(string(r.Verb)+path, "-"), "-"), Tags: []string{group},
		Responses: map[string]any{"200": map[string]string{"description": "OK"}},
	}
	for _, name := range []string{"path", "name"} {
		if strings.Contains(path, "{"+name+"}") {
			o.Parameters = append(o.Parameters, apiParameter{Name: name, In: "path", Required: true, Schema: apiSchema{Type: "string"}})
		}
	}
	if r.Verb == engine.List {
		o.Parameters = append(o.Parameters, apiParameter{Name: "list", In: "query", Required: true, Schema: apiSchema{Type: "string"}})
	}
	if r.Verb == engine.Write || r.Verb == engine.Patch {
		schema := schemaOf(r.Input().ProtoReflect().Descriptor(), 0)
		o.Body = &apiBody{map[string]map[string]*apiSchema{"application/json": {"schema": schema}}}
	}
	at[method] = o
}

// schemaOf describes the fields of an input as they may be given.
func schemaOf(m protoreflect.MessageDescriptor, depth int) *apiSchema {
	s := &apiSchema{Type: "object"}
	if strings.HasPrefix(string(m.FullName()), "google.protobuf.") || depth > 3 {
		return s
	}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if f.Name() == engine.Given || m.FullName() == "conclave.v1.Json" {
			continue
		}
		if s.Properties == nil {
			s.Properties = map[string]*apiSchema{}
		}
		s.Properties[string(f.Name())] = fieldSchema(f, depth)
	}
	return s
}

func fieldSchema(f protoreflect.FieldDescriptor, depth int) *apiSchema {
	one := &apiSchema{Type: "string"}
	numbers := []protoreflect.Kind{protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind}
	switch {
	case f.IsMap():
		return &apiSchema{Type: "object"}
	case f.Kind() == protoreflect.MessageKind:
		one = schemaOf(f.Message(), depth+1)
	case f.Kind() == protoreflect.BoolKind:
		one.Type = "boolean"
	case f.Kind() == protoreflect.DoubleKind:
		one.Type = "number"
	case slices.Contains(numbers, f.Kind()):
		one.Type = "integer"
	}
	if f.IsList() {
		return &apiSchema{Type: "array", Items: one}
	}
	return one
}
