package schema

import "encoding/json"

// JSON is a Schema Object of OpenAPI 3.0.
type JSON = map[string]any

// Request returns the type as the OpenAPI schema of a request.
func (t Type) Request() JSON { return t.openAPI(true) }

// Response returns the type as the OpenAPI schema of a response.
func (t Type) Response() JSON { return t.openAPI(false) }

func (t Type) openAPI(request bool) JSON {
	s := JSON{}
	set := func(name string, value any, present bool) {
		if present {
			s[name] = value
		}
	}
	switch {
	case t.Kind == KindDuration && request:
		s["oneOf"], s["format"] = []JSON{{"type": KindInteger}, {"type": KindString}}, "duration"
	case t.Kind == KindDuration:
		s["type"], s["format"] = KindInteger, "duration"
	case t.Kind != KindAny:
		s["type"] = t.Kind
	}
	set("format", t.Format, t.Format != "")
	set("description", t.Description, t.Description != "")
	set("nullable", true, t.Nullable)
	set("x-conclave-secret", true, t.Secret)
	set("default", t.Default, request && t.Default != "" && t.Kind == KindString)
	set("default", json.RawMessage(t.Default), request && t.Default != "" && t.Kind != KindString)
	set("enum", t.Allowed, request && len(t.Allowed) > 0)
	// A response can have an empty value, and a later version can add values.
	set("x-extensible-enum", t.Allowed, !request && len(t.Allowed) > 0)
	switch {
	case t.Kind == KindArray:
		s["items"] = t.Elem.openAPI(request)
	case t.Elem != nil:
		s["additionalProperties"] = t.Elem.openAPI(request)
	}
	properties, required := JSON{}, []string(nil)
	for _, f := range t.Fields {
		properties[f.Name] = f.openAPI(request)
		if !request {
			continue
		}
		if f.Required {
			required = append(required, f.Name)
		}
		for _, name := range f.Aliases {
			alias := f.As(name, "An alias of "+f.Name+".").openAPI(true)
			alias["x-conclave-alias-of"] = f.Name
			delete(alias, "default")
			properties[name] = alias
		}
	}
	var alternatives []JSON
	for _, name := range t.OneRequired {
		alternatives = append(alternatives, JSON{"required": []string{name}})
	}
	set("properties", properties, len(properties) > 0)
	set("required", required, len(required) > 0 && !t.Partial)
	set("anyOf", alternatives, len(alternatives) > 0 && !t.Partial)
	set("x-conclave-required-on-create", required, len(required) > 0 && t.Partial)
	set("x-conclave-one-required-on-create", t.OneRequired, len(alternatives) > 0 && t.Partial)
	return s
}
