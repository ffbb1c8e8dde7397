//go:build accept && linux

package scan

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/scan"
)

// dependencies returns a repository with copies of ten modules of go.mod.
func dependencies(t *testing.T) string {
	tree := newRepository(t)
	for name, module := range map[string]string{
		"grpc": "google.golang.org/grpc", "protobuf": "google.golang.org/protobuf",
		"crypto": "golang.org/x/crypto", "net": "golang.org/x/net",
		"pgx": "github.com/jackc/pgx/v5", "redis": "github.com/redis/go-redis/v9",
		"minio": "github.com/minio/minio-go/v7", "openapi": "github.com/getkin/kin-openapi",
		"hcl": "github.com/hashicorp/hcl/v2", "registry": "github.com/google/go-containerregistry",
	} {
		dir := expect(t, 0, harness.Root(), "go", "list", "-m", "-f", "{{.Dir}}", module).stdout
		if err := os.CopyFS(filepath.Join(tree, name), os.DirFS(strings.TrimSpace(dir))); err != nil {
			t.Fatal(err)
		}
	}
	return tree
}

// gitleaks builds the version whose rules Conclave uses, unless PATH has it.
func gitleaks(t *testing.T) string {
	const module, version = "github.com/zricethezav/gitleaks/v8", "v8.30.1"
	if path, err := exec.LookPath("gitleaks"); err == nil && strings.Contains(run(t, ".", "go", "version", "-m", path).stdout, module+"\t"+version) {
		return path
	}
	dir := t.TempDir()
	expect(t, 0, dir, "env", "GOBIN="+dir, "GOFLAGS=", "go", "install", module+"@"+version)
	return filepath.Join(dir, "gitleaks")
}

type theirFinding struct {
	RuleID, File, Secret string
	StartLine            int
}

// isOurs accepts a finding of Conclave's own detectors in place of a generic one.
func (f theirFinding) isOurs(ours scan.Finding) bool {
	value := string(ours.Value.Expose())
	related := strings.Contains(f.Secret, value) || strings.Contains(value, f.Secret)
	if f.RuleID == "private-key" { // Conclave removes indentation and escapes
		related = true
	}
	return ours.Path == f.File && ours.Line == f.StartLine && related && (ours.Rule == f.RuleID || f.RuleID == "generic-api-key")
}

// TestAgainstGitleaks also measures both programs, because a run of gitleaks takes a minute.
func TestAgainstGitleaks(t *testing.T) {
	testsize.FullOnly(t, "it builds gitleaks and runs it for minutes")
	conclave, theirs, tree := harness.Binary(t, harness.Build{}), gitleaks(t), dependencies(t)
	everyKey := filepath.Join(harness.Root(), "e2e/scan/testdata/every-key.toml")
	config, err := scan.LoadConfig(everyKey)
	if err != nil {
		t.Fatal(err)
	}
	plain := []string{"--rules-only", "--decode-depth=0", "--archive-depth=0"}
	for _, c := range []struct {
		name, target       string
		options            scan.Options
		ourArgs, theirArgs []string
	}{
		{"rules only", "20 times", scan.Options{RulesOnly: true, DecodeDepth: -1, ArchiveDepth: -1}, plain, []string{"--max-decode-depth=0"}},
		{"defaults", "10 times", scan.Options{}, nil, nil},
		{"every key", "10 times", scan.Options{Config: config}, []string{"--config", everyKey}, []string{"--config", everyKey}},
	} {
		t.Run(c.name, func(t *testing.T) {
			scanner, err := scan.New(c.options)
			if err != nil {
				t.Fatal(err)
			}
			result, err := scanner.Files(t.Context(), tree, tree)
			if err != nil {
				t.Fatal(err)
			}
			ourCommand := append([]string{conclave, "scan", "-o", "json"}, c.ourArgs...)
			ourRuns := []outcome{measure(t, 3, tree, ourCommand...)}
			theirRun := measure(t, 1, tree, append([]string{theirs, "dir", ".", "--no-banner", "-f", "json", "-r", "-"}, c.theirArgs...)...)
			ourRun := median(append(ourRuns, measure(t, 3, tree, ourCommand...), measure(t, 3, tree, ourCommand...)), cpuOf)

			var found []theirFinding
			if err := json.Unmarshal([]byte(theirRun.stdout), &found); err != nil || len(found) < 100 {
				t.Fatalf("gitleaks has %d findings: %v", len(found), err)
			}
			for _, f := range found {
				if !slices.ContainsFunc(result.Findings, f.isOurs) {
					t.Errorf("only gitleaks finds %s in %s:%d", f.RuleID, f.File, f.StartLine)
				}
			}
			more := map[string]int{}
			for _, ours := range result.Findings {
				if !slices.ContainsFunc(found, func(f theirFinding) bool { return f.isOurs(ours) }) {
					more[ours.Rule]++
				}
			}
			harness.Report(t, "every finding of gitleaks", "%d findings of gitleaks; only Conclave finds %v", len(found), more)
			describe := func(o outcome) string {
				return fmt.Sprintf("%.2f CPU s, %.1f MB per CPU s, peak %d MiB", o.cpu.Seconds(), float64(result.Bytes)/1e6/o.cpu.Seconds(), o.peakMiB)
			}
			harness.Figure(t, "user and system time of each process on one tree; the median of three runs of Conclave around one of gitleaks", c.target,
				"%.1f times on %.1f MB in %d files (Conclave: %s; gitleaks: %s)",
				theirRun.cpu.Seconds()/ourRun.cpu.Seconds(), float64(result.Bytes)/1e6, result.Files, describe(ourRun), describe(theirRun))
		})
	}
}
