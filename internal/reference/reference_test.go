package reference

import (
	"net/url"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"a${m/p#f|url}b", "$${A}${B}", "$$${A}${B}$", "${", "${A}{${B}", "${#A}", "${a/b}", "${A|base64}"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parts, err := Parse(text)
		if err != nil {
			return
		}
		first := &conclavev1.Reference{Parts: parts}
		if again, err := Parse(Text(first)); err != nil || !proto.Equal(first, &conclavev1.Reference{Parts: again}) {
			t.Errorf("%q became %q: %v", text, Text(first), err)
		}
	})
}

func TestEncodedPasswordSurvivesAURL(t *testing.T) {
	const password = "a b+c/@:?#%&=ü"
	u, err := url.Parse("postgres://u:" + Encode(&conclavev1.ReferencePart{Url: true}, password) + "@db/x")
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := u.User.Password(); got != password {
		t.Errorf("got %q", got)
	}
}
