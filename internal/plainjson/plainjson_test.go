package plainjson

import (
	"encoding/json"
	"testing"
)

// Stored secrets, approval requests, signed documents and digests contain these bytes.
func TestMarshal(t *testing.T) {
	t.Parallel()
	got, err := Marshal(map[string]any{"b": "<a&b>\n\u2028é", "a": []int{1}, "c": json.RawMessage("[ \"\u2028\u2029<é\\/\" ]")})
	if want := `{"a":[1],"b":"<a&b>\n\u2028é","c":["\u2028\u2029<é\/"]}`; string(got) != want || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}
