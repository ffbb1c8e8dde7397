// Package conclavev1 is the gRPC API of Conclave. All but this file is generated from the .proto
// files beside it.
package conclavev1

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// options has the extensions of options.proto. Their numbers are in protobuf's range for private
// use, and the global registry panics when two packages of a program enter the same number. So
// `make generate` has them entered here, and has Conclave's descriptors read by this registry. See
// docs/internals/design/code.md#protobuf-options.
var options = new(protoregistry.Types)

// ownExtensions enters extensions in options, and everything else in the global registry.
type ownExtensions struct{ *protoregistry.Types }

func (ownExtensions) RegisterExtension(x protoreflect.ExtensionType) error {
	return options.RegisterExtension(x)
}

var typeRegistry = ownExtensions{protoregistry.GlobalTypes}
