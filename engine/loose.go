package engine

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/span"
)

// The loose forms that Vault takes for a value. A command line has only text, and templates and
// YAML make numbers of what is meant as text.
//
//	text      "5"  5  true
//	number    5  "5"
//	boolean   true  "true"  "1"  1
//	duration  90  "90"  "90s"  "1h30m"  "30d"
//	list      ["a", "b"]  "a,b"  "a"  5  "[\"a\"]"
//	map       {"k": "v"}  ["k=v,w", "l=x"]  [{"k": "v"}]  "k=v,l=x"  "k=v,w"  "{\"k\": \"v\"}"
//
// "" is the empty value of every type. [] and {} stand for each other.

// isLeftOut reports whether a value says no more than a missing field. Clients send null for a
// duration that is to stay, and an empty switch is not one that is turned off.
func isLeftOut(f protoreflect.FieldDescriptor, value json.RawMessage) bool {
	switch string(value) {
	case "null":
		return isDuration(f) && !f.IsList()
	case `""`:
		return f.Kind() == protoreflect.BoolKind && f.HasPresence()
	}
	return false
}

// strict turns a loose value into the JSON of the field's type. What has no such form it leaves for
// the decoder to refuse.
func strict(f protoreflect.FieldDescriptor, value json.RawMessage) (json.RawMessage, error) {
	switch {
	case f.IsMap():
		texts, err := Texts(string(f.Name()), value) // numbers are taken as text, too
		if err != nil {
			return nil, err
		}
		return json.Marshal(texts)
	case f.IsList():
		items, err := itemsOf(f, value)
		if err != nil {
			return nil, err
		}
		for i, item := range items {
			if string(item) != `""` { // an empty item is no number
				items[i] = strictOne(f, item)
			}
		}
		return json.Marshal(items)
	case f.Message() != nil && string(value) == "[]": // some languages have one form for both
		return json.RawMessage("null"), nil
	case value[0] == '[':
		return nil, fault.New(fault.Invalid, "the value of %s must be %s, not a list: specify it once", f.Name(), kindOf(f))
	}
	return strictOne(f, value), nil
}

func strictOne(f protoreflect.FieldDescriptor, value json.RawMessage) json.RawMessage {
	if f.Kind() == protoreflect.StringKind && value[0] == '"' {
		return value
	}
	text, plain := plainText(value)
	switch {
	case !plain, f.Kind() == protoreflect.BytesKind:
		return value
	case f.Kind() == protoreflect.StringKind:
		return quote(text)
	}
	switch text = strings.TrimSpace(text); {
	case f.Message() != nil && text == "":
		return json.RawMessage("null")
	case f.Message() != nil && strings.HasPrefix(text, "{") && json.Valid([]byte(text)):
		return json.RawMessage(text)
	case f.Kind() == protoreflect.BoolKind:
		if b, err := strconv.ParseBool(text); err == nil || text == "" {
			return strconv.AppendBool(nil, b)
		}
	case text == "":
		return json.RawMessage("0")
	case isDuration(f):
		if n, ok := span.Seconds(text); ok {
			return strconv.AppendInt(nil, n, 10)
		}
	case isInteger(f):
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return strconv.AppendInt(nil, n, 10)
		}
	}
	return value
}

// plainText returns a string, number or boolean as text. A number keeps its digits.
func plainText(value json.RawMessage) (text string, plain bool) {
	if value[0] == '"' && json.Unmarshal(value, &text) == nil {
		return text, true
	}
	return string(value), !strings.ContainsRune("{[n", rune(value[0]))
}

func quote(text string) json.RawMessage {
	b, _ := json.Marshal(text) // text always encodes
	return b
}

// embedded matches text that is meant as a JSON list or object.
var embedded = lazyregexp.New(`(?s)^[\[{]\s*".*[\]}]$`)

// unwrap returns the JSON that a text holds, if that begins with one of the given brackets, and
// otherwise the value. Broken JSON is refused: split at its commas it would be stored as something
// else. So is a value that is too large to split.
func unwrap(name string, value json.RawMessage, brackets string) (json.RawMessage, error) {
	text, _ := plainText(value)
	switch text = strings.TrimSpace(text); {
	case value[0] != '"' || text == "":
		return value, object.Measure(value).Within(batchLimits)
	case json.Valid([]byte(text)):
		if strings.ContainsRune(brackets, rune(text[0])) {
			value = json.RawMessage(text)
			return value, object.Measure(value).Within(batchLimits)
		}
	case embedded.MatchString(text):
		return nil, fault.New(fault.Invalid, "the value of %s is not valid JSON; look for a trailing comma or a missing quote", name)
	}
	return value, object.Size{Items: strings.Count(text, ",") + 1}.Within(batchLimits)
}

// itemsOf returns the items of a list. Words lose the spaces around them.
func itemsOf(f protoreflect.FieldDescriptor, value json.RawMessage) (items []json.RawMessage, err error) {
	if value, err = unwrap(string(f.Name()), value, "["); err != nil {
		return nil, err
	}
	verbatim := proto.GetExtension(f.Options(), conclavev1.E_Verbatim).(bool)
	limit := int(option[uint32](f, conclavev1.E_MaxItems))
	var all iter.Seq[[]byte]
	switch text, plain := plainText(value); {
	case plain:
		all = wordsOf(text, verbatim)
	case text == "{}", text == "null":
		return nil, nil
	case value[0] == '[' && json.Valid(value):
		all, items = object.Items(value), []json.RawMessage{}
	default:
		return nil, fault.New(fault.Invalid, "the value of %s must be %s", f.Name(), kindOf(f))
	}
	for item := range all {
		if limit > 0 && len(items) == limit {
			return nil, fault.New(fault.Invalid, "%s can have at most %d items", f.Name(), limit)
		}
		if text, _ := object.Text(item); !verbatim && len(bytes.TrimSpace(text)) < len(text) {
			item = quote(string(bytes.TrimSpace(text)))
		}
		items = append(items, item)
	}
	return items, nil
}

// wordsOf yields the items of a list that is written as one string, as JSON.
func wordsOf(text string, verbatim bool) iter.Seq[[]byte] {
	words := strings.SplitSeq(text, ",")
	if verbatim {
		words = slices.Values([]string{text})
	}
	return func(yield func([]byte) bool) {
		for word := range words {
			if word = strings.TrimSpace(word); word != "" && !yield(quote(word)) {
				return
			}
		}
	}
}

// Pairs returns the fields of a map or object in any of its forms, nil for null and "". Errors call
// it by the name.
func Pairs(name string, value json.RawMessage) (map[string]json.RawMessage, error) {
	if len(value) == 0 || string(value) == "null" || string(value) == `""` {
		return nil, nil
	}
	value, err := unwrap(name, value, "{[")
	if err != nil {
		return nil, err
	}
	items := []json.RawMessage{value}
	switch value[0] {
	case '[':
		items = nil // or the decoder would write into the input
		err = json.Unmarshal(value, &items)
	case '"':
		items, err = splitPairs(name, value)
	}
	if err != nil {
		return nil, err
	}
	pairs, once := map[string]json.RawMessage{}, true
	for _, item := range items {
		text, _ := plainText(item)
		switch key, text, isPair := strings.Cut(text, "="); {
		case item[0] == '{':
			for key, value := range members(item) {
				once = add(pairs, key, value) && once
			}
		case item[0] == '"' && isPair && key != "":
			once = add(pairs, key, quote(text)) && once
		default:
			return nil, fault.New(fault.Invalid, "the value of %s must be an object, or pairs like key=value", name)
		}
	}
	if !once {
		return nil, fault.New(fault.Invalid, "%s has a key twice, with different values", name)
	}
	return pairs, nil
}

// splitPairs reads "k=v,l=w" as two pairs, and "k=v,w" as one.
func splitPairs(name string, value json.RawMessage) (items []json.RawMessage, err error) {
	text, _ := plainText(value)
	bare := false
	for part := range strings.SplitSeq(text, ",") {
		if key, text, isPair := strings.Cut(part, "="); isPair {
			items = append(items, quote(strings.TrimSpace(key)+"="+strings.TrimSpace(text)))
		} else if strings.TrimSpace(part) != "" {
			bare = true
		}
	}
	first, _, _ := strings.Cut(text, ",")
	switch {
	case !bare:
		return items, nil
	case len(items) == 0, len(items) == 1 && strings.Contains(first, "="):
		return []json.RawMessage{value}, nil
	}
	return nil, fault.New(fault.Invalid, `%s is ambiguous: a comma can separate pairs or be part of a value; use a list like ["a=1,2", "b=3"], or an object`, name)
}

// Texts is Pairs for a map whose values are text. Null is the empty text, which removes a key where
// maps are merged.
func Texts(name string, value json.RawMessage) (map[string]string, error) {
	pairs, err := Pairs(name, value)
	if err != nil || pairs == nil {
		return nil, err
	}
	texts := map[string]string{}
	for key, value := range pairs {
		text, plain := plainText(value)
		switch {
		case plain:
			texts[key] = text
		case text == "null":
			texts[key] = ""
		default:
			return nil, fault.New(fault.Invalid, "%s must be an object with string values", name)
		}
	}
	return texts, nil
}
