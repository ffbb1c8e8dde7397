// Package other stands for a library that has protobuf options of its own with Conclave's numbers.
// It enters them in the global registry at the start of the program, as generated code does.
package other

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

func init() {
	file := &descriptorpb.FileDescriptorProto{Name: new("other.proto"), Package: new("other"), Dependency: []string{"google/protobuf/descriptor.proto"}}
	for _, options := range []string{"FieldOptions", "MessageOptions"} {
		for number := int32(52001); number < 52010; number++ {
			file.Extension = append(file.Extension, &descriptorpb.FieldDescriptorProto{
				Name: new(fmt.Sprint("of", options, number)), Number: new(number), Extendee: new(".google.protobuf." + options),
				Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum(), Type: descriptorpb.FieldDescriptorProto_TYPE_INT64.Enum(),
			})
		}
	}
	d, err := protodesc.NewFile(file, protoregistry.GlobalFiles)
	if err != nil {
		panic(err)
	}
	for i := range d.Extensions().Len() {
		if err := protoregistry.GlobalTypes.RegisterExtension(dynamicpb.NewExtensionType(d.Extensions().Get(i))); err != nil {
			panic(err)
		}
	}
}
