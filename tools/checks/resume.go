package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// passedDir keeps the events of each job of make soak that has passed, by the hash of the source.
const passedDir = logDir + "/soak"

// runOrResume runs a job of make soak, unless it has already passed with the same source.
func (r runner) runOrResume(j job) error {
	tree, err := treeHash()
	if err != nil {
		return err
	}
	identity := sha256.Sum256(fmt.Appendln(nil, j.dirs, j.pattern, j.instrumented, os.Getenv("SEED")))
	file := filepath.Join(passedDir, tree, fmt.Sprintf("%x.json", identity[:12]))
	if resumed, err := r.resume(file, j); resumed || err != nil {
		return err
	}
	summary, err := r.run(j)
	if err != nil || hasFailure(summary) || len(r.gaps(j.tests)) > 0 {
		return err
	}
	// Tests also build and read the source while they run.
	if after, err := treeHash(); err != nil || after != tree {
		return err
	}
	return store(file, summary)
}

// resume adds the stored events of a job to the results, if there are any.
func (r runner) resume(file string, j job) (resumed bool, err error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	var summary []event
	if err := errors.Join(err, json.Unmarshal(text, &summary)); err != nil {
		return false, fmt.Errorf("reading an earlier result: %w; delete %s", err, file)
	}
	for _, e := range summary {
		if e.Test != "" {
			r.results.add(e, r.out)
		}
	}
	r.out.ended(j.dirs[0], "ok", "passed earlier with this source")
	return true, nil
}

// store writes the file whole or not at all, because the run can be killed.
func store(file string, summary []event) error {
	text, err := json.Marshal(summary)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", text, 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// treeHash returns the Git hash of the working tree, with its uncommitted and untracked files. It
// uses an index of its own, so the contributor's stays unchanged.
func treeHash() (string, error) {
	dir, err := os.MkdirTemp("", "conclave-index-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	var out []byte
	for _, args := range [][]string{{"read-tree", "HEAD"}, {"add", "--all"}, {"write-tree"}} {
		git := exec.Command("git", args...)
		git.Env, git.Stderr = append(os.Environ(), "GIT_INDEX_FILE="+filepath.Join(dir, "index")), os.Stderr
		if out, err = git.Output(); err != nil {
			return "", fmt.Errorf("git %s: %w; make soak needs a Git clone", args[0], err)
		}
	}
	return strings.TrimSpace(string(out)), nil
}
