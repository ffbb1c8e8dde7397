package conclavev1_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	_ "github.com/conclave-secrets/conclave/api/conclave/v1/testdata/other"
	_ "github.com/conclave-secrets/conclave/api/peer/v1"
)

// The options were in the global registry, so a program that linked another package with option
// 52001 panicked at its start. Without a registry of their own they would be read as the other
// package's, and audit records would have secret fields in clear.
func TestOptionsBesideOthersWithTheSameNumbers(t *testing.T) {
	token := new(conclavev1.LoginResponse).ProtoReflect().Descriptor().Fields().ByName("token")
	if !proto.GetExtension(token.Options(), conclavev1.E_Sensitive).(bool) {
		t.Error("the token of a login is not sensitive")
	}
	check := func(d protoreflect.Descriptor) {
		options := d.Options().ProtoReflect()
		ours := len(options.GetUnknown()) == 0
		for f := range options.Range {
			ours = ours && f.ParentFile().Package() != "other"
		}
		if !ours {
			t.Errorf("the options of %s are not read by the registry of registry.go; see the target generate of the Makefile", d.FullName())
		}
	}
	for m := range protoregistry.GlobalTypes.RangeMessages {
		d := m.Descriptor()
		if path := d.ParentFile().Path(); strings.HasPrefix(path, "conclave/") || strings.HasPrefix(path, "peer/") {
			check(d)
			for i := range d.Fields().Len() {
				check(d.Fields().Get(i))
			}
		}
	}
}
