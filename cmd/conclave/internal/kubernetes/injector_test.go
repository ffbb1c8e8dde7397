//go:build linux

package kubernetes

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/run"
)

// The injector writes configurations that only the agent's command can read.
func TestAgentAcceptsTheInjectedConfigurations(t *testing.T) {
	t.Parallel()
	checked := 0
	for _, name := range []string{"conclave.txt", "vault.txt"} {
		cases, err := os.ReadFile("../../../../kubernetes/injector/testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, patched := range regexp.MustCompile(`(?s)----\n(metadata:.*?)\nspec:`).FindAllSubmatch(cases, -1) {
			var pod struct {
				Metadata struct{ Annotations map[string]string }
			}
			if err := yaml.Unmarshal(append(patched[1], '\n'), &pod); err != nil {
				t.Fatal(err)
			}
			config, dir := pod.Metadata.Annotations["injected.conclave-secrets.io/agent-config"], t.TempDir()
			if config == "" {
				continue
			}
			files := map[string]string{"agent.hcl": config}
			for _, template := range regexp.MustCompile(`template-\d+`).FindAllString(config, -1) {
				files[template] = "text"
			}
			for file, text := range files {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			agent := run.AgentCommand()
			agent.SetOut(new(strings.Builder))
			agent.SetArgs([]string{"--check-config", "--config", filepath.Join(dir, "agent.hcl")})
			if checked++; agent.Execute() != nil {
				t.Errorf("the agent rejects\n%s", config)
			}
		}
	}
	if checked < 6 {
		t.Errorf("only %d configurations were found", checked)
	}
}

func TestCopyBinary(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for range 2 { // the first copy is read-only
		if err := copyBinary(dir); err != nil {
			t.Fatal(err)
		}
	}
	self, _ := os.ReadFile("/proc/self/exe")
	copied, _ := os.ReadFile(filepath.Join(dir, "conclave"))
	info, err := os.Stat(filepath.Join(dir, "conclave"))
	if entries, _ := os.ReadDir(dir); err != nil || len(entries) != 1 || info.Mode() != 0o555 || !bytes.Equal(self, copied) {
		t.Errorf("the directory has %v: %v", entries, err)
	}
}
