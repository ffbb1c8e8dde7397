package plainjson

import "testing"

// Stored secrets, signed documents and digests contain these bytes.
func TestMarshal(t *testing.T) {
	t.Parallel()
	got, err := Marshal(map[string]any{"b": "<a&b>\n\u2028é", "a": []int{1}})
	if want := `{"a":[1],"b":"<a&b>\n\u2028é"}`; string(got) != want || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}
