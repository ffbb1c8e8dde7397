// Package apidoc has the descriptions of the API's fields, which `make generate` extracts from the
// comments of the .proto files. They are kept out of the generated API package so that programs
// that use the SDK do not link them.
package apidoc

import (
	_ "embed"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
)

//go:embed descriptions.tsv
var table string

var descriptions = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(table) {
		name, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		all[name] = text
	}
	return all
})

// Of returns the description of a field, or "" if it has none.
func Of(f protoreflect.FieldDescriptor) string {
	return descriptions()[strings.TrimPrefix(string(f.FullName()), "conclave.v1.")]
}
