package access

import (
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// LimitPage returns how many names the input of a list asks for, 0 when it does not say: then it is
// made to ask for most, unless that is 0. Lists that are never long come whole.
func LimitPage(in proto.Message, most int) int {
	m := in.ProtoReflect()
	f := m.Descriptor().Fields().ByName("limit")
	if f == nil {
		return 0
	}
	asked, _ := strconv.Atoi(m.Get(f).String())
	switch {
	case asked > 0 || most == 0:
	case f.Kind() == protoreflect.Int64Kind:
		m.Set(f, protoreflect.ValueOfInt64(int64(most)))
	default:
		m.Set(f, protoreflect.ValueOfUint32(uint32(most)))
	}
	return asked
}
