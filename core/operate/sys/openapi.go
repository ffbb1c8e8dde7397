package sys

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// openAPI describes the routes of all mounts in which the caller has any permission.
func (s *Store) openAPI(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Document, error) {
	view := state.Whole(call.Tx).View
	table, err := s.mounts.Table(view)
	if err != nil {
		return nil, err
	}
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
	d := &apiDocument{shapes: s.mounts.Shapes(), paths: map[string]object{}, schemas: sharedSchemas(), described: map[*engine.Route]engine.RouteSchema{}, ids: map[string]bool{}}
	for _, path := range slices.Sorted(maps.Keys(mounts)) {
		e := mounts[path].Engine
		kind := e.Type
		if mounts[path].Method && s.mounts.Engines[kind] != nil { // the two must not share the names of their schemas
			kind += "-auth"
		}
		for i := range e.Routes {
			r := &e.Routes[i]
			fixed, _, _ := strings.Cut(path+"/"+r.Pattern, "*")
			fixed, _, _ = strings.Cut(fixed, "+")
			if r.RootNamespace && view.Namespace() != "" || !r.Anonymous && !r.Open && (id == nil || !id.ACL.Reaches(from+strings.TrimSuffix(fixed, "/"), call.Now)) {
				continue
			}
			if !isShadowed(e.Routes, i) {
				d.addRoute(path, kind, r)
			}
		}
	}
	text, err := plainjson.Marshal(d.document())
	return &conclavev1.Document{ContentType: "application/json", Text: string(text)}, err
}

type object = map[string]any

// apiDocument builds an OpenAPI 3.0 document. Mounts of the same type share their schemas.
type apiDocument struct {
	shapes    engine.Shapes
	described map[*engine.Route]engine.RouteSchema
	paths     map[string]object
	schemas   object
	ids       map[string]bool
}

func (d *apiDocument) document() object {
	return object{
		"openapi": "3.0.2",
		"info": object{
			"title": "Conclave", "version": engine.VaultVersion,
			"description": "HTTP API that gives you full access to Conclave. All API routes are prefixed with `/v1/`.",
			"license":     object{"name": "Apache 2.0", "url": "https://www.apache.org/licenses/LICENSE-2.0"},
		},
		"paths": d.paths,
		"components": object{
			"schemas": d.schemas,
			"responses": object{
				"Empty": object{"description": "The request succeeded and returned no data."},
				"Error": object{"description": "The request failed.", "content": content("application/json", reference("Error"))},
			},
		},
	}
}

// envelope is the response around the data of a route.
func envelope() schema.Type {
	return schema.Fields(
		schema.String("request_id", "The ID of the request in audit records."),
		schema.String("lease_id", "The ID of the lease, if the response has one."),
		schema.Boolean("renewable", "Whether the lease can be renewed."),
		schema.Integer("lease_duration", "The TTL of the lease, in seconds."),
		schema.Object("data", "The data of the response.").OrNull(),
		schema.Object("auth", "The token, if the request issued or renewed one.").OrNull(),
		schema.Object("wrap_info", "The wrapping token, if the response is wrapped.").OrNull(),
		schema.Strings("warnings", "Warnings about the request.").OrNull(),
		schema.String("mount_type", "The type of the mount that served the request."),
	)
}

func sharedSchemas() object {
	return object{
		"WrapInfo": engine.ResponseOf(new(conclavev1.WrapInfo)).As("", envelope().Field("wrap_info").Description).OrNull().Response(),
		"Error": envelope().With(
			schema.Strings("errors", "What happened and what to do next. Empty if the object does not exist."),
			schema.Map("data", "Instead of errors, details such as the metadata of a deleted KV version.", schema.Any("", "")).OrNull(),
		).Response(),
	}
}

func reference(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func content(mediaType string, s object) object { return object{mediaType: object{"schema": s}} }

// endpoint is a route under its own verb and path, or under one of Vault's spellings.
type endpoint struct {
	route *engine.Route
	engine.RouteSchema
	verb                  engine.Verb
	mount, kind, template string
	sudo, beside          bool
}

func (d *apiDocument) addRoute(mount, kind string, r *engine.Route) {
	s, ok := d.described[r]
	if !ok {
		s = engine.Schema(r, d.shapes)
		d.described[r] = s
	}
	d.add(&endpoint{r, s, r.Verb, mount, kind, r.Template(), r.Sudo, r.Vault.Beside})
	for _, also := range r.Vault.Also {
		template := strings.Replace(also.Pattern, "*", cmp.Or(placeholder.FindString(r.Template()), "{path}"), 1)
		e := &endpoint{r, s, cmp.Or(also.Verb, r.Verb), mount, kind, template, r.Sudo && !also.WithoutSudo, r.Vault.Beside || also.Beside}
		if also.Input != nil {
			e.Input = also.Input(s.Input)
		}
		if also.Response != nil {
			e.Response, e.Message = also.Response(s.Response), ""
		}
		d.add(e)
	}
}

var (
	apiMethods = map[engine.Verb]string{
		engine.Read: "get", engine.List: "get", engine.Scan: "get", engine.Write: "post", engine.Patch: "patch", engine.Delete: "delete",
	}
	separators  = lazyregexp.New(`[^a-z0-9]+`)
	placeholder = lazyregexp.New(`\{(\w+)\}`)
)

func identifier(words ...string) string {
	return strings.Trim(separators.ReplaceAllString(strings.Join(words, "-"), "-"), "-")
}

func (d *apiDocument) add(e *endpoint) {
	path, method := "/"+e.mount+"/"+e.template, apiMethods[e.verb]
	if e.verb.Lists() {
		path += "/" // listing a path is a different operation than reading it
	}
	if d.paths[path] == nil {
		d.paths[path] = object{}
	}
	item := d.paths[path]
	if first, taken := item[method].(object); taken { // the first route serves the request
		if e.verb == engine.Scan {
			first["parameters"] = append(first["parameters"].([]object), object{
				"name": "scan", "in": "query", "description": "Lists recursively. Use it instead of list.", "schema": object{"type": "boolean"},
			})
			first["parameters"].([]object)[0]["required"] = false
		}
		return
	}
	group, _, _ := strings.Cut(e.mount, "/")
	if group != "sys" && group != "auth" && group != "identity" {
		group = "secrets"
	}
	id := identifier(string(e.verb), path)
	for d.ids[id] { // mount paths can differ in punctuation alone
		id += "_"
	}
	d.ids[id] = true
	name := identifier(e.kind, string(e.verb), e.template)
	o := object{"summary": e.route.Summary, "operationId": id, "tags": []string{group}, "responses": d.responses(name, e)}
	// Vault marks paths, although the operations of one path can differ.
	for flag, on := range map[string]bool{"x-vault-sudo": e.sudo, "x-vault-unauthenticated": e.route.Anonymous || e.route.Open, "x-vault-create-supported": e.route.Exists != nil} {
		if on {
			item[flag], o[flag] = true, true
		}
	}
	if parameters := e.parameters(); len(parameters) > 0 {
		o["parameters"] = parameters
	}
	if body := d.body(name, e); body != nil {
		o["requestBody"] = body
	}
	item[method] = o
}

func (e *endpoint) hasBody() bool { return e.verb == engine.Write || e.verb == engine.Patch }

// parameters returns the path and query parameters. For a list, the first one selects the verb.
func (e *endpoint) parameters() (all []object) {
	if e.verb.Lists() {
		all = append(all, object{"name": e.verb, "in": "query", "required": true, "description": "Must be true.", "schema": object{"type": "boolean"}})
	}
	for _, m := range placeholder.FindAllStringSubmatch(e.template, -1) {
		all = append(all, object{"name": m[1], "in": "path", "required": true, "schema": object{"type": "string"}})
	}
	if e.hasBody() {
		return all
	}
	for _, f := range e.Input.Fields {
		all = append(all, object{"name": f.Name, "in": "query", "required": f.Required, "description": f.Description, "schema": f.As("", "").Request()})
	}
	return all
}

func (d *apiDocument) body(name string, e *endpoint) object {
	switch {
	case !e.hasBody():
		return nil
	case e.Input.Kind == schema.KindString:
		return object{"content": content("*/*", e.Input.Request())}
	case e.Input.Empty():
		return nil
	}
	name, mediaType := name+"-request", "application/json"
	if e.verb == engine.Patch {
		mediaType = "application/merge-patch+json"
	}
	if d.schemas[name] == nil {
		d.schemas[name] = e.Input.Request()
	}
	return object{"content": content(mediaType, reference(name))}
}

// allOptional reports whether a message can encode as {}, because every field is optional.
func allOptional(name protoreflect.FullName) bool {
	m, err := protoregistry.GlobalTypes.FindMessageByName(name)
	if err != nil {
		return false
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if !fields.Get(i).HasOptionalKeyword() {
			return false
		}
	}
	return true
}

func (d *apiDocument) responses(name string, e *endpoint) object {
	all := object{"default": object{"$ref": "#/components/responses/Error"}}
	if e.Place == engine.InBody {
		all["200"] = object{"description": "A document without the response envelope.", "content": object{"*/*": object{}}}
		return all
	}
	emptyIs204 := e.route.Vault.Status != nil && e.route.Vault.Status(new(conclavev1.Nothing)) == http.StatusNoContent
	// A request that only has warnings to report returns the envelope instead of 204.
	if e.verb != engine.Read && (e.Response.Empty() || allOptional(e.Message)) || e.route.Vault.Missing == engine.Empty || emptyIs204 {
		all["204"] = object{"$ref": "#/components/responses/Empty"}
	}
	if name += "-response"; e.Response.Empty() && e.Place == engine.InData {
		name = "Envelope"
	}
	if d.schemas[name] == nil {
		d.schemas[name] = e.enveloped()
	}
	all["200"] = object{"description": "OK", "content": content("application/json", reference(name))}
	return all
}

func (e *endpoint) enveloped() object {
	t := envelope()
	put := func(place engine.Place, response schema.Type) {
		t = t.With(response.As(string(place), cmp.Or(response.Description, t.Field(string(place)).Description)).OrNull())
	}
	switch e.Place {
	case engine.InAny:
		put(engine.InData, schema.Data("", "The data of the original response."))
		put(engine.InAuth, schema.Data("", "The token of the original response."))
	case engine.InData, engine.InAuth:
		put(e.Place, e.Response)
	}
	s := t.Response()
	s["properties"].(object)["wrap_info"] = reference("WrapInfo")
	if e.Response.Empty() && e.Place == engine.InData {
		return s
	}
	s["x-conclave-place"] = e.Place
	if e.beside {
		s["description"], s["additionalProperties"] = "The fields of data are repeated at the top level.", true
	}
	if e.Message != "" {
		s["x-conclave-message"] = e.Message
	}
	return s
}
