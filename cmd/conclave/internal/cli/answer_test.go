package cli

import (
	"encoding/json"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestAnswersForPeople(t *testing.T) {
	t.Parallel()
	var fields Object
	answer := `{"since": "now", "none": [], "talkers": [{"id": "a", "requests": 9}, {"id": "b", "requests": 1}], "deep": {"x": {"y": ["\u001b[2J", null]}}}`
	if err := json.Unmarshal([]byte(answer), &fields); err != nil {
		t.Fatal(err)
	}
	want := `FIELD  VALUE
since  now

deep:
  x:
    "y":
      - "\e[2J"
      - null

talkers:
ID  REQUESTS
a   9
b   1
`
	if got := answerText(fields, false).String(); got != want {
		t.Errorf("got\n%s", got)
	}
}

// Nobody could renew or revoke what `conclave read` had given: it left out the lease.
func TestAnswersShowTheirLease(t *testing.T) {
	t.Parallel()
	lease := &conclavev1.Lease{Id: "db/creds/app/1", Ttl: 3600, Renewable: true}
	for output, want := range map[string]string{
		`{"username":"app-1"}`: `{"lease_duration":3600,"lease_id":"db/creds/app/1","lease_renewable":true,"username":"app-1"}`,
		"":                     `{"lease_duration":3600,"lease_id":"db/creds/app/1","lease_renewable":true}`, // of a renewal
	} {
		if got, err := WithLease([]byte(output), lease); err != nil || string(got) != want {
			t.Errorf("%q with a lease is %s, %v", output, got, err)
		}
	}
	if got, err := WithLease([]byte(`{}`), nil); err != nil || string(got) != `{}` {
		t.Errorf("an answer without a lease is %s, %v", got, err)
	}
}

func TestItemsWithSeveralLinesAreJoinedByNewlines(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{`["a", "b"]`: "a, b", `["a\nb", "c\nd"]`: "a\nb\nc\nd", `["a\nb\n", "c\nd\n"]`: "a\nb\nc\nd\n"} {
		if got := plain(json.RawMessage(list)); got != want {
			t.Errorf("%s: got %q, want %q", list, got, want)
		}
	}
}
