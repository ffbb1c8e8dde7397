//go:build linux

package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

const questionScripts = "testdata/script/questions"

// askedElsewhere names the tests of the commands whose question needs more than a node.
var askedElsewhere = map[string]string{
	"conclave import vault":          "e2e/vaultimport.TestSnapshotIntoAClusterInUse has a snapshot of Vault",
	"conclave operator confirm-time": "e2e/company.TestCompanyRunsForTwoYears moves the clock",
}

// cli.Confirm works only in a command that has --yes, so the flag finds every command that asks.
func TestEveryQuestionHasAScript(t *testing.T) {
	t.Parallel()
	root, covered := rootCommand(), map[string]bool{}
	for _, script := range must(filepath.Glob(questionScripts + "/*.txtar")) {
		for line := range strings.Lines(string(must(os.ReadFile(script)))) {
			if words := strings.Fields(line); len(words) > 1 && words[0] == "asks" {
				c, _, _ := root.Find(words[1:])
				covered[c.CommandPath()] = true
			}
		}
	}
	for _, c := range allCommands() {
		name := c.CommandPath()
		if c.Flag("yes") != nil && !covered[name] && askedElsewhere[name] == "" {
			t.Errorf("%s has --yes; add the line \"asks %s ...\" to a script in %s", name, strings.TrimPrefix(name, "conclave "), questionScripts)
		}
	}
}

// Where a person was asked, a script proceeded.
//
// In these scripts, "asks ARGUMENT..." runs conclave without a terminal. The command must name
// --yes, exit with code 1, and change neither a cluster nor a file. "capture NAME PATTERN" sets a
// variable to a group in the last output, and "stop-n2" stops a node.
func TestScriptsAreRejectedAtEveryQuestion(t *testing.T) {
	t.Parallel()
	for _, script := range must(filepath.Glob(questionScripts + "/*.txtar")) {
		t.Run(filepath.Base(script), func(t *testing.T) {
			t.Parallel()
			nodes := 1
			if filepath.Base(script) == "nodes.txtar" {
				nodes = 2
			}
			cluster, store := clienttest.Start(t, nodes), destinationtest.AWS(t)
			store.Reliable()
			testscript.Run(t, testscript.Params{
				Files: []string{script}, RequireExplicitExec: true, ContinueOnError: true,
				Setup: func(e *testscript.Env) error {
					e.Setenv("NODES", cluster.Dir)
					e.Setenv("HOST", clienttest.Addresses(1)[0].Host)
					e.Setenv("STORE_URL", store.Settings.Url)
					e.Setenv("STORE_ID", store.Settings.ClientId)
					key := os.WriteFile(filepath.Join(e.WorkDir, "store.key"), []byte(store.Settings.Secret), 0o600)
					return errors.Join(key, operatorHome(e, cluster))
				},
				Cmds: map[string]func(*testscript.TestScript, bool, []string){
					"asks": asks, "capture": capture, "await": await(t), "expand": expand,
					"stop-n2": func(*testscript.TestScript, bool, []string) { cluster.StopNode(1) },
				},
			})
		})
	}
}

func asks(s *testscript.TestScript, _ bool, args []string) {
	files, changes := workFiles(s), auditedChanges(s)
	if len(changes) == 0 {
		s.Fatalf("the audit logs lack the changes that set up the cluster")
	}
	exit, _ := errors.AsType[*exec.ExitError](s.Exec("conclave", args...))
	if exit == nil || exit.ExitCode() != cli.ExitUsage || !strings.Contains(s.ReadFile("stderr"), "add --yes to proceed") {
		s.Fatalf("the command was not rejected at its question: %v", exit)
	}
	if diff := cmp.Diff(changes, auditedChanges(s)) + cmp.Diff(files, workFiles(s)); diff != "" {
		s.Fatalf("the command made changes before its question:\n%s", diff)
	}
}

func capture(s *testscript.TestScript, _ bool, args []string) {
	found := regexp.MustCompile(args[1]).FindStringSubmatch(s.ReadFile("stdout"))
	if found == nil {
		s.Fatalf("the output has no match")
	}
	s.Setenv(args[0], found[1])
}

// workFiles returns the hashes of a script's files, except for a node's data and for the addresses
// that every command can learn.
func workFiles(s *testscript.TestScript) map[string]string {
	files := map[string]string{}
	s.Check(filepath.WalkDir(s.Getenv("WORK"), func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.Name() == "node":
			return fs.SkipDir
		case e.IsDir() || strings.HasSuffix(name, ".nodes"):
			return nil
		case !e.Type().IsRegular():
			files[name], err = os.Readlink(name)
			return err
		}
		content, err := os.ReadFile(name)
		files[name] = fmt.Sprintf("%x", sha256.Sum256(content))
		return err
	}))
	return files
}

// planning matches the routes that take a write, but only describe a change. A restore's preview
// has the restore's route, so the event sys/snapshot/restored stands for that change.
var planning = regexp.MustCompile(`^sys/(rotation/policies/[^/]+/preview|sync/[^/]+/plan|move/check|snapshot/restore)$`)

// auditedChanges lists the successful requests of clients that can have changed a cluster.
func auditedChanges(s *testscript.TestScript) (changes []string) {
	logs := slices.Concat(must(filepath.Glob(s.Getenv("NODES")+"/*/audit/*.jsonl")), must(filepath.Glob(s.Getenv("WORK")+"/node/audit/*.jsonl")))
	for _, log := range logs {
		inputs := map[string]map[string]string{}
		for line := range bytes.Lines(must(os.ReadFile(log))) {
			var r struct {
				Kind, ID, Edge, Verb, Path, Error string
				Fields                            map[string]string
			}
			if !bytes.HasSuffix(line, []byte("\n")) { // a job is writing it
				continue
			}
			s.Check(json.Unmarshal(line, &r))
			if r.Kind == "request" {
				inputs[r.ID+r.Path] = r.Fields
			}
			input := inputs[r.ID+r.Path]
			writes := r.Kind == "response" && r.Error == "" && slices.Contains([]string{"write", "patch", "delete"}, r.Verb)
			ownRequest := r.Edge != "peer" && input["implied_by"] == ""
			plans := input["dry_run"] == "true" || planning.MatchString(r.Path)
			if changed := writes && ownRequest && !plans; changed || r.Path == "sys/snapshot/restored" {
				changes = append(changes, r.Verb+" "+r.Path)
			}
		}
	}
	return changes
}
