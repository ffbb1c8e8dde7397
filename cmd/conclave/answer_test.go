package main

import (
	"encoding/json"
	"testing"
)

func TestAnswersForPeople(t *testing.T) {
	t.Parallel()
	var fields object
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
