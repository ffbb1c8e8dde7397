package scan

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
)

var reports = map[string]string{
	`[]`: "",
	``:   "",
	`[{"RuleID": "stripe-access-token", "File": "a.py", "StartLine": 3, "Commit": "abc", "Secret": "VALUE", "Tags": []}]`: "a.py:3@abc=VALUE",
	`[{"RuleID": "jwt", "File": "a", "Secret": "REDACTED"}, {"RuleID": "jwt", "File": "b", "Secret": "eyJ..."}]`:          "a:0@= b:0@=",
	// gitleaks 8.30.1 reports more than the password for these rules.
	`[{"RuleID": "curl-auth-user", "File": "a", "Secret": "ops:VALUE"}, {"RuleID": "hashicorp-tf-password", "File": "b", "Secret": "\"VALUE\""}]`: "a:0@=VALUE b:0@=VALUE",
	`{"level": "info-0", "logger": "trufflehog", "msg": "running source"}
{"DetectorName": "AWS", "Raw": "ID", "RawV2": "ID:VALUE", "SourceMetadata": {"Data": {"Git": {"commit": "abc", "file": "a", "line": 2}}}}
{"DetectorName": "Postgres", "Raw": "postgresql://app:VALUE@db:5432", "SourceMetadata": {"Data": {"Filesystem": {"file": "b", "line": 1}}}}
{"DetectorName": "Github", "Raw": "VALUE", "Verified": true, "SourceMetadata": {"Data": {"Slack": {"channel_id": "x"}}}}`: "a:2@abc=VALUE b:1@=VALUE (no file):0@=VALUE",
}

func TestParseReport(t *testing.T) {
	t.Parallel()
	value := rand.Text()
	for report, want := range reports {
		found, err := parseReport([]byte(strings.ReplaceAll(report, "VALUE", value)))
		var got []string
		for _, f := range found {
			got = append(got, fmt.Sprintf("%s:%d@%s=%s", f.Path, f.Line, f.Commit, strings.ReplaceAll(string(f.Value.Expose()), value, "VALUE")))
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v", report, got, err)
		}
	}
	for _, report := range []string{
		`{"version": "2.1.0", "runs": []}`, `{"findings": []}`, `[{"Secret": "VALUE"}]`, `[{"RuleID": "a", "Secret": "VALUE"}`, "RuleID,Secret\na,VALUE",
		`{"DetectorName": "Github", "Raw": "VALUE"} {"DetectorName": "Git`,
	} {
		if _, err := parseReport([]byte(strings.ReplaceAll(report, "VALUE", value))); err == nil || strings.Contains(err.Error(), value) {
			t.Errorf("%s: %v", report, err)
		}
	}
}

func FuzzParseReport(f *testing.F) {
	for report := range reports {
		f.Add([]byte(report))
	}
	f.Fuzz(func(t *testing.T, report []byte) {
		found, _ := parseReport(report)
		for i := range found {
			if r := reported(&found[i]); r.Place.Path == "" || len(r.Place.Path) > 1024 || r.Class == "" {
				t.Errorf("the server would reject %v", r)
			}
		}
	})
}
