// Package testmatch checks a response, an error or any other value against short expectations.
package testmatch

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Expect reports each part that does not apply to got. Values are compared as fmt prints them, and
// a protobuf message is treated as a map of all its fields.
//
//	=text       The whole value is text.
//	name:value  A field of that name, at any depth, has this whole value. * is any value but "".
//	            If there is no such field, the part is a text, such as an address.
//	text        A string or a list contains text, and not only as part of a longer word or number.
//	!text       Nothing contains text, not even a longer word or the name of a field.
//
// An absence must be able to fail. It therefore needs another part that is no absence, so that an
// empty result does not pass. In addition, tools/lint requires that the tests send or expect the
// absent text elsewhere, so that a rewording or a renamed field is noticed.
func Expect(t testing.TB, got any, parts ...string) {
	t.Helper()
	d := &document{fields: map[string][]string{}}
	d.printed = d.add(got)
	if !slices.ContainsFunc(parts, func(part string) bool { return !strings.HasPrefix(part, "!") }) {
		t.Errorf("an empty result would satisfy %q: also expect something that is in %s", parts, d.printed)
	}
	for _, part := range parts {
		if problem := d.check(part); problem != "" {
			t.Errorf("want %q, but %s: %s", part, problem, d.printed)
		}
	}
}

// document is a value in printed form.
type document struct {
	printed string
	// fields has the values of all fields by name, and texts has all scalars and lists of scalars.
	fields map[string][]string
	texts  []string
}

// add records a value with its contents, and returns its printed form.
func (d *document) add(value any) string {
	if m, ok := value.(proto.Message); ok {
		value = fieldsOf(m.ProtoReflect())
	}
	var items []string
	switch v := reflect.ValueOf(value); {
	case v.Kind() == reflect.Map:
		for key, item := range v.Seq2() {
			name, printed := fmt.Sprint(key), d.add(item.Interface())
			d.fields[name] = append(d.fields[name], printed)
			items = append(items, name+":"+printed)
		}
		slices.Sort(items)
		return "map[" + strings.Join(items, " ") + "]"
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return d.addText(string(v.Bytes()))
	case v.Kind() == reflect.Slice:
		for _, item := range v.Seq2() {
			items = append(items, d.add(item.Interface()))
		}
		printed := "[" + strings.Join(items, " ") + "]"
		if strings.Contains(printed, "map[") { // the name of a field must not pass for text
			return printed
		}
		return d.addText(printed)
	}
	return d.addText(fmt.Sprint(value))
}

func (d *document) addText(text string) string {
	d.texts = append(d.texts, text)
	return text
}

// fieldsOf returns a map that includes the fields with default values, or nil for a nil message.
func fieldsOf(m protoreflect.Message) any {
	if !m.IsValid() {
		return nil
	}
	all, fields := map[string]any{}, m.Descriptor().Fields()
	for i := range fields.Len() {
		all[string(fields.Get(i).Name())] = plain(m.Get(fields.Get(i)))
	}
	return all
}

func plain(value protoreflect.Value) any {
	switch v := value.Interface().(type) {
	case protoreflect.Message:
		return fieldsOf(v)
	case protoreflect.List:
		items := make([]any, v.Len())
		for i := range items {
			items[i] = plain(v.Get(i))
		}
		return items
	case protoreflect.Map:
		items := map[string]any{}
		for key, item := range v.Range {
			items[key.String()] = plain(item)
		}
		return items
	default:
		return v
	}
}

// check returns why a part does not apply, or "".
func (d *document) check(part string) string {
	text, absent := strings.CutPrefix(part, "!")
	name, value, hasColon := strings.Cut(text, ":")
	switch {
	case text == "":
		return "every value contains the empty text"
	case absent:
		if strings.Contains(d.printed, text) {
			return "it is present"
		}
	case hasColon && d.fields[name] != nil:
		if !slices.ContainsFunc(d.fields[name], func(got string) bool { return got == value || value == "*" && got != "" }) {
			return fmt.Sprintf("%s is %q", name, d.fields[name])
		}
	case text[0] == '=':
		if d.printed != text[1:] {
			return "the value differs"
		}
	case !slices.ContainsFunc(d.texts, wholeWords(text).MatchString):
		return "it is missing"
	}
	return ""
}

var startsWithWord, endsWithWord = lazyregexp.New(`^\w`), lazyregexp.New(`\w$`)

// wholeWords matches a text unless it begins or ends within a word.
func wholeWords(text string) *regexp.Regexp {
	pattern := regexp.QuoteMeta(text)
	if startsWithWord.MatchString(text) {
		pattern = `\b` + pattern
	}
	if endsWithWord.MatchString(text) {
		pattern += `\b`
	}
	return regexp.MustCompile(pattern)
}
