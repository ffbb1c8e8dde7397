package core_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
)

func TestPolicyWarnsOfLostCharacters(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, tt := range []struct{ path, text, want string }{
		{"acl", `\npath \"secret/data/k%sln\" { capabilities = [\"deny\"] }`, "line 2: a string contains"},
		{"acl", `path \"secret/data/a\" {\ncapabilities = [\"update\"]\ndenied_parameters = { city = [\"k%sln\"] }\n}`, "line 3: a string contains"},
		{"acl", `# k%sln\npath \"secret/data/a\" { capabilities = [\"read\"] }`, ""},
		{"password", `length = 20\nrule \"charset\" { charset = \"abc%s\" }`, "a string contains"},
	} {
		// UTF-8, Latin-1, and what a client's JSON encoder makes of Latin-1.
		for letter, want := range map[string]string{"ö": "", "\xf6": tt.want, `\ufffd`: tt.want} {
			input := `{"policy": "` + fmt.Sprintf(tt.text, letter) + `"}`
			if got := warningsOf(s, "sys/policies/"+tt.path+"/app", input); !strings.HasPrefix(got, want) || want == "" && got != "" {
				t.Errorf("%q: the warnings are %q, want %q", input, got, want)
			}
		}
	}
}
