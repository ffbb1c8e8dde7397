package aws

import (
	"slices"
	"strings"
	"testing"
)

func FuzzHeaders(f *testing.F) {
	f.Add(`{"content-length": [43], "User-Agent": "a", "X-Amz-Date": ["20300101T000000Z"]}`)
	f.Add(`{"Host": "a\r\nAccept: b"}`)
	f.Fuzz(func(t *testing.T, text string) {
		header, _ := parseHeaders(new(config), text)
		for name, values := range header {
			if !slices.Contains(knownHeaders, name) || len(values) != 1 || strings.ContainsAny(values[0], "\r\n") {
				t.Errorf("%q: %q is accepted", name, values)
			}
		}
	})
}
