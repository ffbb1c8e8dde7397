package trail

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// maxList bounds what one list adds to a record.
const maxList = 1024

// accessLists matches the names of the lists that say what is granted, and to whom. Other lists
// can have free text with a password in it, as SQL statements do.
var accessLists = lazyregexp.New(`(^|_)(policies|allowed|bound|groups|ids|arns|auth_method)(_|$)|` +
	`^(grants|capabilities|approvers|reviewers|signers|identities|environments|valid_principals|rotator_webhooks|selector|actions|keep|remove|versions)$`)

func isAccessList(f protoreflect.FieldDescriptor) bool {
	if !f.IsList() || !accessLists.MatchString(string(f.Name())) {
		return false
	}
	if item := f.Message(); item != nil {
		return f.Name() == "grants" || f.Name() == "approvers"
	}
	return f.Kind() != protoreflect.BytesKind
}

// isGiven reports whether a request sets a list that is empty, which can lift a restriction.
func isGiven(m proto.Message, f field) bool {
	update, ok := m.(interface{ GetGiven() []string })
	return ok && len(f.path) == 1 && slices.Contains(update.GetGiven(), f.name)
}

func appendList(fields []audit.Field, name string, list protoreflect.List) []audit.Field {
	items := make([]string, min(list.Len(), maxList)) // more cannot fit
	for i := range items {
		items[i] = showItem(list.Get(i))
	}
	text, truncated := redact.Join(items, maxList)
	if fields = append(fields, audit.Field{Name: name, Value: text}); truncated {
		fields = append(fields, audit.Field{Name: name + "_count", Value: strconv.Itoa(list.Len())})
	}
	return fields
}

func showItem(v protoreflect.Value) string {
	m, isMessage := v.Interface().(protoreflect.Message)
	if !isMessage {
		return show(v)
	}
	switch item := m.Interface().(type) {
	case *conclavev1.Grant:
		return item.GetPath() + " (" + strings.Join(item.GetCapabilities(), " ") + ")"
	case interface{ GetName() string }:
		return item.GetName()
	}
	return "hidden"
}
