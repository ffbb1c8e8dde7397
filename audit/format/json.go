package format

import (
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/audit"
)

// object appends the members of JSON objects. Names are constants of this package, and empty values
// are omitted. It is several times faster than encoding/json.
type object []byte

func (o *object) comma() {
	if last := (*o)[len(*o)-1]; last != '{' && last != '[' {
		*o = append(*o, ',')
	}
}

func (o *object) name(name string) {
	o.comma()
	*o = append(append(append(*o, '"'), name...), `":`...)
}

func (o *object) text(name, value string) {
	if value != "" {
		o.name(name)
		*o = audit.AppendString(*o, value)
	}
}

func (o *object) number(name string, value int64) {
	o.name(name)
	*o = strconv.AppendInt(*o, value, 10)
}

func (o *object) positive(name string, value int64) {
	if value > 0 {
		o.number(name, value)
	}
}

func (o *object) boolean(name string, value bool) {
	o.name(name)
	*o = strconv.AppendBool(*o, value)
}

func (o *object) flag(name string, set bool) {
	if set {
		o.boolean(name, true)
	}
}

func (o *object) time(name string, t time.Time) {
	o.name(name)
	*o = append(audit.AppendTime(append(*o, '"'), t), '"')
}

func (o *object) list(name string, values ...string) {
	if len(values) == 0 {
		return
	}
	o.name(name)
	*o = append(*o, '[')
	for _, v := range values {
		o.comma()
		*o = audit.AppendString(*o, v)
	}
	*o = append(*o, ']')
}

// object appends a member with what fill appends, unless that is nothing.
func (o *object) object(name string, fill func()) {
	start := len(*o)
	o.name(name)
	*o = append(*o, '{')
	if fill(); (*o)[len(*o)-1] == '{' {
		*o = (*o)[:start]
	} else {
		*o = append(*o, '}')
	}
}

// fields appends fields as members. The values of a repeated name are joined with commas.
func (o *object) fields(fields []audit.Field) {
	for i, f := range fields {
		if slices.ContainsFunc(fields[:i], func(g audit.Field) bool { return g.Name == f.Name }) {
			continue
		}
		value := valueOf(f)
		for _, g := range fields[i+1:] {
			if g.Name == f.Name {
				value += "," + valueOf(g)
			}
		}
		o.comma()
		*o = audit.AppendString(append(audit.AppendString(*o, f.Name), ':'), value)
	}
}

func valueOf(f audit.Field) string {
	if f.Hash != nil {
		return "hmac-sha256:" + hex.EncodeToString(f.Hash)
	}
	return f.Value
}

// fieldsText returns fields as a JSON object, or "" without any.
func fieldsText(fields []audit.Field) string {
	if len(fields) == 0 {
		return ""
	}
	o := append(make(object, 0, 256), '{')
	o.fields(fields)
	return string(append(o, '}'))
}

func metadata(r *audit.Record) (fields []audit.Field) {
	if len(r.Metadata) == 0 {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(r.Metadata)) {
		fields = append(fields, audit.Field{Name: key, Value: r.Metadata[key]})
	}
	return fields
}
