package codec

import (
	"fmt"
	"slices"
	"strings"
)

var nestedStyles = map[string]style{
	nowhere: {holds: func(string) bool { return false }},
	"text":  {},

	"url-password":        {escape: percent("", "%%%02X")},
	"url-password-lower":  {escape: percent("", "%%%02x")},
	"url-password-marks":  {escape: percent("!*()", "%%%02X")},
	"url-password-base64": {escape: percent("+=", "%%%02X")},
	"url-password-least":  {escape: percent("!$&'()*+,;=:^", "%%%02X")},
	"url-query-least":     {escape: percent("!$'()*,:@/^", "%%%02X")},

	"libpq-plain":  {holds: without(` '\;`), whole: isSet, otherwise: "libpq-single"},
	"libpq-single": {open: "'", close: "'", escape: replacing(`\`, `\\`, "'", `\'`)},

	"ado-plain":   {holds: fitsPair, otherwise: "ado-double"},
	"ado-double":  {open: `"`, close: `"`, escape: replacing(`"`, `""`)},
	"ado-single":  {open: "'", close: "'", escape: replacing("'", "''")},
	"odbc-plain":  {holds: fitsPair, otherwise: "odbc-braces"},
	"odbc-braces": {open: "{", close: "}", escape: replacing("}", "}}")},
	"pdo":         {holds: without(` ;"'\{`)},
}

var fitsPair = all(without(";"), isTrimmed, avoiding(`^["'{=]|["']$`))

const unreserved = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~"

func percent(kept, format string) func(string) string {
	kept += unreserved
	return func(v string) string {
		var b []byte
		for _, c := range []byte(v) {
			if strings.IndexByte(kept, c) >= 0 {
				b = append(b, c)
			} else {
				b = fmt.Appendf(b, format, c)
			}
		}
		return string(b)
	}
}

// addNested records the value of a NAME=VALUE item, or the password of a connection string.
func (d *document) addNested(s *scope, outer Field) {
	if d.format == "compose" && outer.depth() == 0 && strings.HasSuffix(s.name, "environment") && isDecimal(strings.TrimPrefix(outer.Name, s.name+".")) {
		if name, value, found := strings.Cut(outer.Value, "="); found {
			f := d.inside(outer, setting{len(name) + 1, len(outer.Value), value, outer.Exact}, []string{"text"})
			f.Name = joinName(s.name, name)
			d.record(s, name, f)
		}
		return
	}
	c := connectionOf(outer.Value)
	if c.password.value == "" {
		return
	}
	f := d.inside(outer, c.password, c.quotings)
	if f.Name = joinName(outer.Name, "password"); outer.Exact && f.Exact {
		f.Account = c.Account.complete()
	}
	d.fields = append(d.fields, f)
}

// inside turns a span of a field's value into a field of the file.
func (d *document) inside(outer Field, v setting, quotings []string) Field {
	before, part, after := outer.Value[:v.start], outer.Value[v.start:v.end], outer.Value[v.end:]
	quoting := quotings[max(0, slices.IndexFunc(quotings, func(q string) bool {
		text, err := Encode(q, v.value)
		return err == nil && text == part
	}))]
	// A variable elsewhere in a URL leaves a simple password as it is.
	independent := skip(part, 0, unreserved+"%") == len(part) && strings.HasPrefix(after, "@")
	f := Field{Start: outer.Start, End: outer.End, Value: v.value, Exact: v.exact && (outer.Exact || independent), Quoting: nowhere + "+" + outer.Quoting}
	for i, name := range strings.Split(outer.Quoting, "+") {
		s, _ := styleOf(name)
		before, part = s.spell(before), s.spell(part)
		if i == 0 {
			before = s.open + before
		}
	}
	raw, at := d.text[outer.Start:outer.End], len(before)
	if !strings.HasPrefix(raw, before+part) { // the file has other escapes than Encode writes
		if at = strings.Index(raw, part); strings.Count(raw, part) != 1 {
			return f
		}
	}
	f.Start, f.End, f.Quoting = outer.Start+at, outer.Start+at+len(part), quoting+"+"+outer.Quoting
	return f
}
