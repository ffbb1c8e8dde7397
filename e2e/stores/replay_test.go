//go:build accept

package stores

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
)

var rewrite = flag.Bool("rewrite", false, "record the responses of moto")

const (
	actionsFile = "testdata/actions.txt"
	// idPrefix replaces the dollar sign of a version ID.
	idPrefix = "00000000-0000-4000-8000-00000000000"
)

// replay passes the recorded requests to a client, one per line, and compares its JSON responses.
func replay(t *testing.T, record bool, client func(requests string) (responses string)) {
	recorded, err := os.ReadFile(actionsFile)
	if err != nil {
		t.Fatal(err)
	}
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(string(recorded))), func(line string) bool { return line[0] == ' ' })
	requests := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return line[0] == '#' })
	responses := json.NewDecoder(strings.NewReader(client(strings.ReplaceAll(strings.Join(requests, ""), "$", idPrefix))))
	var got strings.Builder
	for _, line := range lines {
		if got.WriteString(line); line[0] == '#' {
			continue
		}
		var response any
		if err := responses.Decode(&response); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		text, _ := json.Marshal(normalize("", response))
		fmt.Fprintf(&got, "  %s\n", strings.ReplaceAll(string(text), idPrefix, "$"))
	}
	if record {
		if err := os.WriteFile(actionsFile, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := gocmp.Diff(strings.Split(string(recorded), "\n"), strings.Split(got.String(), "\n")); diff != "" {
		t.Errorf("responses differ (-moto +got):\n%s", diff)
	}
}

func oneByOne(perform func(action, input string) string) func(string) string {
	return func(requests string) (responses string) {
		for line := range strings.Lines(requests) {
			action, input, _ := strings.Cut(line, " ")
			responses += cmp.Or(perform(action, input), "{}")
		}
		return responses
	}
}

func failure(code string) string { return fmt.Sprintf(`{"Error":%q}`, code) }

var arn = regexp.MustCompile(`^arn:aws:secretsmanager:` + region + `:\d{12}:secret:(.+)-\w{6}$`)

// normalize removes what two correct servers or clients differ in: times, messages, the account and
// suffix of an ARN, the order of lists, and empty fields. Conclave has no LastAccessedDate.
func normalize(name string, value any) any {
	switch {
	case value == nil, slices.Contains([]string{"ResponseMetadata", "Message", "LastAccessedDate"}, name), name == "NextToken" && value == "":
		return nil
	case strings.HasSuffix(name, "Date"):
		return "set"
	}
	switch value := value.(type) {
	case string:
		return arn.ReplaceAllString(value, "$1")
	case []any:
		for i := range value {
			value[i] = normalize("", value[i])
		}
		if slices.SortFunc(value, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) }); len(value) == 0 {
			return nil
		}
	case map[string]any:
		for name, field := range value {
			if value[name] = normalize(name, field); value[name] == nil {
				delete(value, name)
			}
		}
		if len(value) == 0 {
			return nil
		}
	}
	return value
}
