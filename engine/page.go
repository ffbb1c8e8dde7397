package engine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// Page returns up to limit items whose unique keys sort after the given key, and the response's
// next_after, which is nil on the last page. Without after and limit, it returns items unchanged.
func Page[T any, N int64 | uint32](items []T, after string, limit N, key func(T) string) (page []T, next *string) {
	if after == "" && limit <= 0 {
		return items, nil
	}
	page = slices.DeleteFunc(slices.Clone(items), func(item T) bool { return key(item) <= after })
	slices.SortFunc(page, func(a, b T) int { return strings.Compare(key(a), key(b)) })
	if limit <= 0 || int64(len(page)) <= int64(limit) {
		return page, nil
	}
	return page[:limit], new(key(page[limit-1]))
}

// ByName is the key for pages of names.
func ByName(name string) string { return name }

// NewestFirst returns a key that sorts later times first. The id makes it unique.
func NewestFirst(t time.Time, id string) string {
	return fmt.Sprintf("%016x-%s", uint64(math.MaxInt64-t.UnixNano()), id)
}

// PageOfNames returns the requested page of names.
func PageOfNames(in *conclavev1.NamesRequest, names []string) *conclavev1.NameList {
	keys, next := Page(names, in.After, in.Limit, ByName)
	return &conclavev1.NameList{Keys: keys, NextAfter: next}
}

// ListNames returns the response of a list route. The names must be sorted and start after
// in.After, as those of Names(call.Tx, "keys", in.After) do. It reads only one page.
func ListNames(in *conclavev1.NamesRequest, names iter.Seq2[string, *Index]) *conclavev1.NameList {
	out := new(conclavev1.NameList)
	for name := range names {
		if in.Limit > 0 && int64(len(out.Keys)) == in.Limit {
			out.NextAfter = new(out.Keys[in.Limit-1])
			break
		}
		out.Keys = append(out.Keys, name)
	}
	return out
}

// withNextAfter adds next_after to the JSON form of a page that is not the last, so that no Shape
// can lose it.
func withNextAfter(encode func(proto.Message) ([]byte, error)) func(proto.Message) ([]byte, error) {
	return func(m proto.Message) ([]byte, error) {
		text, err := encode(m)
		page, ok := m.(interface{ GetNextAfter() string })
		if err != nil || !ok || page.GetNextAfter() == "" {
			return text, err
		}
		var fields map[string]any
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		if err := d.Decode(&fields); err != nil {
			return nil, err
		}
		fields["next_after"] = page.GetNextAfter()
		return plainjson.Marshal(fields)
	}
}

// Answers returns the name of the response message, or "" if there are several.
func (r *Route) Answers() protoreflect.FullName { return r.answers }
