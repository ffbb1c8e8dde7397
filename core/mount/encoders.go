package mount

import (
	"maps"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/engine"
)

// Encoders returns how the routes of all engines and auth methods write their answers as JSON.
func (s *Router) Encoders() map[protoreflect.FullName]func(proto.Message) ([]byte, error) {
	all := map[protoreflect.FullName]func(proto.Message) ([]byte, error){}
	for _, m := range s.BuiltIn {
		maps.Copy(all, engine.Encoders(m.Engine.Routes))
	}
	for _, kinds := range []map[string]*engine.Engine{s.Engines, s.Methods} {
		for _, e := range kinds {
			maps.Copy(all, engine.Encoders(e.Routes))
		}
	}
	return all
}

// Shapes returns the schemas of what the encoders write, for engine.Schema.
func (s *Router) Shapes() engine.Shapes {
	all := engine.Shapes{}
	for _, m := range s.BuiltIn {
		all.Add(m.Engine.Routes)
	}
	for _, kinds := range []map[string]*engine.Engine{s.Engines, s.Methods} {
		for _, e := range kinds {
			all.Add(e.Routes)
		}
	}
	return all
}
