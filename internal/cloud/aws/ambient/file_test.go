package ambient

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"
)

func TestParseCredentials(t *testing.T) {
	t.Parallel()
	text := "# a comment\n[other]\naws_access_key_id = wrong\n[ default ] ; mine\nAWS_ACCESS_KEY_ID=id # a comment\n#aws_secret_access_key = old\n" +
		"aws_secret_access_key = \"se/cr+et\"\naws_session_token = to==\n[later]\naws_session_token = wrong"
	if got := parseCredentials(text); got != (aws.Credentials{AccessKeyID: "id", SecretAccessKey: "se/cr+et", SessionToken: "to=="}) {
		t.Errorf("got %+v", got)
	}
}

func FuzzParseCredentials(f *testing.F) {
	f.Add("[default]\naws_access_key_id = id\n")
	f.Fuzz(func(t *testing.T, text string) {
		if c := parseCredentials(text); strings.ContainsAny(c.AccessKeyID+c.SessionToken, "\r\n") {
			t.Error("a header value has a line break")
		}
	})
}
