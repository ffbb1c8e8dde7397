package status_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/status"
)

// released are the reasons and codes that programs rely on. Lines are added, and never changed.
var released = map[string]codes.Code{
	"internal": codes.Internal, "invalid": codes.InvalidArgument, "unauthenticated": codes.Unauthenticated,
	"denied": codes.PermissionDenied, "not_found": codes.NotFound, "already_exists": codes.AlreadyExists,
	"conflict": codes.Aborted, "precondition": codes.FailedPrecondition, "out_of_range": codes.OutOfRange,
	"exhausted": codes.ResourceExhausted, "sealed": codes.Unavailable, "unavailable": codes.Unavailable,
	"unknown": codes.Unknown, "canceled": codes.Canceled, "unimplemented": codes.Unimplemented,
}

func matches(t *testing.T, file, pattern string) [][]string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
}

// The contract named the reason check_and_set, which no server has ever sent.
func TestServerContractAndSDKHaveTheSameReasons(t *testing.T) {
	sent := map[string]codes.Code{}
	for kind := range 256 {
		err := fault.New(fault.Kind(kind), "failed")
		sent[status.Detail(err).Reason] = grpcstatus.Code(status.Of(err))
	}
	listed := map[string]codes.Code{}
	for _, m := range matches(t, "../../api/conclave/v1/options.proto", `//\t(\w+) +([A-Z_]+) `) {
		var code codes.Code
		if err := code.UnmarshalJSON([]byte(`"` + m[2] + `"`)); err != nil {
			t.Error(err)
		}
		listed[m[1]] = code
	}
	named := map[string]codes.Code{}
	for _, m := range matches(t, "../../client/errors.go", `Err\w+ +Reason = (".*")`) {
		reason := strings.Trim(m[1], `"`)
		named[reason] = released[reason]
	}
	for who, reasons := range map[string]map[string]codes.Code{"the server": sent, "options.proto": listed, "the SDK": named} {
		if diff := cmp.Diff(released, reasons); diff != "" {
			t.Errorf("the reasons of %s differ (-released +its):\n%s", who, diff)
		}
	}
}
