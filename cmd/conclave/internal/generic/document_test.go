package generic

import (
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestDocumentsArePrintedAsFiles(t *testing.T) {
	t.Parallel()
	raw := func(status uint32, body string) string {
		text, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(&conclavev1.RawResponse{Status: status, ContentType: "a/b", Body: []byte(body)})
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for output, want := range map[string][2]string{ // in a pipe, and on a terminal
		raw(0, "key\n"):     {"key\n", "key\n"},
		raw(200, "pem"):     {"pem\n", "pem\n"},
		raw(0, "KRL\x00"):   {"KRL\x00", ""},
		raw(404, "problem"): {},
		`{"body": "dGV4dA==", "content_type": "a/b"}`:                               {},
		`{"body": "dGV4dA==", "content_type": "a/b", "status": "0", "headers": ""}`: {},
	} {
		if got := [2]string{string(document([]byte(output), false)), string(document([]byte(output), true))}; got != want {
			t.Errorf("%s: got %q, want %q", output, got, want)
		}
	}
}
