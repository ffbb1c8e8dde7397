package client

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func TestOverridesApplyToTheReferencesOfASet(t *testing.T) {
	secretOf := func(path, fields string, references ...*conclavev1.Reference) *Secret {
		return SecretOf(path, &conclavev1.GetResponse{
			Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(fields)}}, References: references,
			Metadata: &conclavev1.Metadata{Owner: new("web"), Environment: new("dev")},
		})
	}
	refer := func(name string, parts ...*conclavev1.ReferencePart) *conclavev1.Reference {
		return &conclavev1.Reference{Name: name, Parts: parts}
	}
	type part = conclavev1.ReferencePart
	set := secretOf("web/common/dev/config", `{"DB": "shop"}`, refer("URL", &part{Text: "db/"}, &part{Field: "DB"}))
	inclusion := reference.Inclusion(reference.Place{Mount: "secret", Path: set.Path}, 1)
	for _, c := range []struct {
		fields    string
		own       *conclavev1.Reference
		overrides map[string]string
		want      string
	}{
		{`{}`, nil, nil, "db/shop"},
		{`{"DB": "pr42"}`, nil, nil, "db/pr42"},
		{`{}`, nil, map[string]string{"DB": "mine"}, "db/mine"},
		{`{"db": "other"}`, nil, nil, "db/shop"},
		{`{"DB": "pr42"}`, refer("REPORTS", &part{Field: "URL"}), nil, "db/pr42db/pr42"},
		{`{}`, refer("DB", &part{Mount: "secret", Path: "web/orders/dev/db", Field: "DB"}), nil, "db/target"},
		{`{}`, refer("DB", &part{Field: "URL"}), nil, "no such field"},
	} {
		own := secretOf("web/orders/dev/config", c.fields, slices.DeleteFunc([]*conclavev1.Reference{inclusion, c.own}, func(r *conclavev1.Reference) bool { return r == nil })...)
		read := func(p reference.Place) (reference.Content, error) {
			if p.Path == set.Path {
				return set.content(), nil
			}
			return secretOf(p.Path, `{"DB": "target"}`).content(), nil
		}
		merged, err := own.Include(func(ReferenceTarget) (*Secret, error) { return set, nil })
		if err != nil {
			t.Fatal(err)
		}
		values, err := merged.Resolve(c.overrides, func(at ReferenceTarget) (TargetContent, error) {
			content, err := read(reference.Place{Path: at.Path})
			return TargetContent{Fields: content.Fields, Owner: "web", Environment: "dev"}, err
		})
		onServer := ""
		for v := range reference.EnvironmentOf(reference.Place{Path: own.Path}, reference.Layers{Overrides: c.overrides, Service: own.content()}, read).Variables() {
			if v.Name == "URL" || v.Name == "REPORTS" {
				onServer += v.Value + strings.TrimPrefix(fmt.Sprint(v.Err), "<nil>")
			}
		}
		if got := values["URL"] + values["REPORTS"] + strings.TrimPrefix(fmt.Sprint(err), "<nil>"); !strings.HasSuffix(got, c.want) || !strings.HasSuffix(onServer, c.want) {
			t.Errorf("%+v: the client gets %q, and the server %q", c, got, onServer)
		}
	}
}
