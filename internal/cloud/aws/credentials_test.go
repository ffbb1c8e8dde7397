package aws

import (
	"strings"
	"testing"
)

func TestParseCredentials(t *testing.T) {
	t.Parallel()
	text := "# a comment\n[other]\naws_access_key_id = wrong\n[ default ] ; mine\nAWS_ACCESS_KEY_ID=id # a comment\n#aws_secret_access_key = old\n" +
		"aws_secret_access_key = \"se/cr+et\"\naws_session_token = to==\n[later]\naws_session_token = wrong"
	if got := parseCredentials(text); got != (Credentials{"id", "se/cr+et", "to=="}) {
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

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"AccessKeyId":"id","SecretAccessKey":"s"}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if c, err := decode(body, nil); err == nil && !c.complete() {
			t.Error("incomplete credentials are accepted")
		}
	})
}
