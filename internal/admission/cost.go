package admission

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/internal/object"
)

const (
	// Small is the size in bytes up to which a request need not be measured.
	Small = 4 << 10
	// The estimated peak memory for each byte of a request, and for each field or list item.
	perByte, perValue = 8, 200
	// exempt is the memory that a request can use outside the budget.
	exempt = perByte * 64 << 10
)

// Cost describes a request that has not been decoded. Bytes alone would be a poor estimate: a list
// item of two bytes takes a hundred times that in memory.
type Cost struct{ Bytes, Values int }

func (c Cost) memory() int64 { return int64(c.Bytes)*perByte + int64(c.Values)*perValue }

// TextCost returns the cost of JSON or a form. It also counts the separators inside strings, and
// every escape, because a route can split a string into a list.
func TextCost(text []byte) Cost {
	c := Cost{Bytes: len(text)}
	for _, separator := range []byte(",[{&%\\\n") {
		c.Values += bytes.Count(text, []byte{separator})
	}
	return c
}

// messageLimits apply to every protobuf request. Its type limits the number of fields. The most
// items are those of a batch that deletes 1,000 versions of 256 secrets each.
var messageLimits = object.Size{Depth: object.MaxDepth, Items: 300_000}

// MessageCost returns the cost of an encoded message, including any JSON in it, or an error if it
// exceeds a limit. It leaves malformed input for the decoder to reject.
func MessageCost(wire []byte, d protoreflect.MessageDescriptor) (Cost, error) {
	var size object.Size
	messages := measure(&size, wire, d, 1)
	if err := size.Within(messageLimits); err != nil {
		return Cost{}, err
	}
	c := TextCost(wire)
	c.Values += size.Items + messages
	return c, nil
}

// measure adds a message to size, and returns how many messages it has outside of lists.
func measure(size *object.Size, wire []byte, d protoreflect.MessageDescriptor, depth int) (messages int) {
	size.Depth = max(size.Depth, depth)
	for len(wire) > 0 && size.Depth <= messageLimits.Depth && size.Items <= messageLimits.Items {
		number, kind, n := protowire.ConsumeTag(wire)
		if n < 0 {
			break
		}
		value := wire[n:]
		if kind == protowire.StartGroupType { // the decoder skips unknown groups recursively
			depth++
			size.Depth, wire = max(size.Depth, depth), value
			continue
		}
		if kind == protowire.EndGroupType { // the API has no groups, so each one counts as a level
			wire = value
			continue
		}
		if n = protowire.ConsumeFieldValue(number, kind, value); n < 0 {
			break
		}
		wire = value[n:]
		f := d.Fields().ByNumber(number)
		if f == nil {
			continue
		}
		var content []byte
		if kind == protowire.BytesType {
			content, _ = protowire.ConsumeBytes(value)
		}
		if f.Cardinality() == protoreflect.Repeated {
			size.Items += itemsIn(f, content)
		} else if f.Message() != nil {
			messages++
		}
		if f.Message() != nil {
			messages += measure(size, content, f.Message(), depth+1)
		}
	}
	return messages
}

// itemsIn returns how many items one occurrence of a repeated field has. The packed lists of the
// API are all varints.
func itemsIn(f protoreflect.FieldDescriptor, content []byte) (n int) {
	if f.IsPacked() {
		for _, b := range content {
			if b < 0x80 {
				n++
			}
		}
	}
	return max(n, 1)
}
