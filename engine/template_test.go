package engine_test

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

func TestRender(t *testing.T) {
	t.Parallel()
	const name = "{{ identity.entity.name }}.example"
	for _, c := range []struct{ template, value, want string }{
		{name, "ada", "ada.example"},
		{"{{identity.caller.name}}-{{identity.entity.name}}", "x", "login-x"},
		{"plain", "", "plain"},
		{name, "", ""},
		{name, "*", ""},
		{name, "a,root", ""},
		{name, "a\nb", ""},
		{name, "rejected", ""},
		{"{{identity.entity.name", "ada", ""},
		{"{{identity.secret}}", "ada", ""},
	} {
		call := engine.Call{Identity: &enginetest.Caller{Is: engine.Holder{Alias: "login"}, Values: map[string]string{"identity.entity.name": c.value}}}
		if got, ok := call.Render(c.template, func(v string) bool { return v != "rejected" }); got != c.want || ok != (c.want != "") {
			t.Errorf("%q with %q: got %q, %t", c.template, c.value, got, ok)
		}
	}
}

func FuzzRender(f *testing.F) {
	f.Add("a{{identity.entity.name}}b", "c")
	f.Fuzz(func(t *testing.T, template, value string) {
		call := engine.Call{Identity: &enginetest.Caller{Values: map[string]string{"identity.entity.name": value}}}
		_, _ = engine.ParseReference(template)
		_ = engine.DecodeHolder(template).Encode()
		got, ok := call.Render(template, nil)
		if ok && engine.IsTemplate(template) && (engine.CheckTemplate(template) != nil || strings.Count(got, "*") > strings.Count(template, "*")) {
			t.Errorf("%q with %q gives %q", template, value, got)
		}
	})
}

func TestHolderAndIssuedSurviveStorage(t *testing.T) {
	t.Parallel()
	h := engine.Holder{
		Kind: "token", Name: "a&b=c", ID: "1", Namespace: "2", Entity: "3", EntityName: "4", Alias: "5", Origin: "6", FirstSerial: "7",
		Parents: []string{"p", "q"}, Address: netip.MustParseAddr("2001:db8::1"), TokenAddress: netip.MustParseAddr("192.0.2.1"),
	}
	if got := engine.DecodeHolder(h.Encode()); !reflect.DeepEqual(got, h) {
		t.Errorf("got %+v", got)
	}
	var call engine.Call
	issued := &engine.Issued{Serial: "01", Issuer: "i", Role: "r", Names: []string{"a", "b"}, Expires: time.Unix(1e9, 0).UTC()}
	call.AuditIssued(issued)
	facts := map[string]string{}
	for _, f := range call.Facts {
		facts[f.Name] = f.Value
	}
	if got, ok := engine.IssuedFrom(func(name string) string { return facts[name] }); !ok || !reflect.DeepEqual(got, issued) {
		t.Errorf("got %+v", got)
	}
}
