//go:build accept && linux

package compat

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	semver "github.com/conclave-secrets/conclave/internal/version"
)

// A client can omit only the fields of a report that have the option (since).
func TestReportsDeclareTheirNewFields(t *testing.T) {
	t.Parallel()
	each(t, since(harness.Release05), func(t *testing.T, r release) { // the first release with reports
		source, err := exec.Command("sh", "-c", `cat "$0"/api/conclave/v1/*.pb.go`, harness.Source(t, r.commit)).Output()
		if err != nil {
			t.Fatal(err)
		}
		reports := 0
		protoregistry.GlobalTypes.RangeMessages(func(m protoreflect.MessageType) bool {
			if proto.GetExtension(m.Descriptor().Options(), conclavev1.E_Report).(bool) {
				reports++
				checkDeclared(t, string(source), fmt.Sprintf("0.%d.0", r.format), m.Descriptor())
			}
			return true
		})
		if reports == 0 {
			t.Error("no message is a report")
		}
	})
}

// checkDeclared compares a message with its Go type in the source of a release.
func checkDeclared(t *testing.T, source, released string, m protoreflect.MessageDescriptor) {
	name := strings.ReplaceAll(strings.TrimPrefix(string(m.FullName()), "conclave.v1."), ".", "_")
	declaration := regexp.MustCompile(`(?s)\ntype ` + name + ` struct \{.*?\n\}`).FindString(source)
	if declaration == "" { // a client sends it only to a route that the release lacks
		return
	}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		added := proto.GetExtension(f.Options(), conclavev1.E_Since).(string)
		isKnown, isDeclaredNewer := strings.Contains(declaration, ",name="+string(f.Name())+","), semver.Compare(added, released) > 0
		if isKnown == isDeclaredNewer {
			t.Errorf("%s has (since) = %q, but whether %s has the field is %t", f.FullName(), added, released, isKnown)
		}
		if isKnown && f.Message() != nil {
			checkDeclared(t, source, released, f.Message())
		}
	}
}
