package lint

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The SDK shares its module with the server (docs/internals/design/code.md#the-sdk-module), so only
// its imports keep Raft and the drivers of databases out of programs and their go.mod.
func TestSDKLinksOnlyWhatItNeeds(t *testing.T) {
	const grpc = "golang.org/x/net golang.org/x/sys golang.org/x/text google.golang.org/genproto/googleapis/rpc google.golang.org/grpc google.golang.org/protobuf"
	for folder, modules := range map[string]string{"client": grpc, "client/faketest": grpc + " github.com/cloudflare/circl golang.org/x/crypto"} {
		out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}", module+folder).Output()
		if err != nil || len(out) == 0 {
			t.Fatalf("go list %s: %v", folder, err)
		}
		for _, linked := range slices.Compact(slices.Sorted(strings.FieldsSeq(string(out)))) {
			if !slices.Contains(strings.Fields(modules), linked) {
				t.Errorf("%s links %s", folder, linked)
			}
		}
	}
}

func TestSDKLinksNoDescriptions(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", module+"client", module+"agent").Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list: %v", err)
	}
	if slices.Contains(strings.Fields(string(out)), module+"internal/apidoc") {
		t.Error("the SDK links internal/apidoc")
	}
}
