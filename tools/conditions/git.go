package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
)

type sourceFile struct {
	path string
	text []byte
}

// goFiles selects the files to check. Programs in testdata are fixtures.
var goFiles = []string{"--", "*.go", ":(exclude,glob)**/testdata/**"}

// changedFiles returns the files that differ between a commit and the working tree, in both
// versions. A moved file is among the old files by one path, and among the new files by another.
func changedFiles(commit string) (oldFiles, newFiles []sourceFile, err error) {
	if _, err := git("", "cat-file", "-e", commit+"^{commit}"); err != nil {
		return nil, nil, fmt.Errorf("%w\nThe check needs commit %s. In a shallow clone, run `git fetch --unshallow`", err, commit)
	}
	modifiedOrDeleted, err := listFiles("diff", "-z", "--name-only", "--no-renames", "--diff-filter=a", commit)
	if err != nil {
		return nil, nil, err
	}
	changed, err := listFiles("diff", "-z", "--name-only", "--no-renames", commit)
	if err != nil {
		return nil, nil, err
	}
	untracked, err := listFiles("ls-files", "-z", "--others", "--exclude-standard")
	if err != nil {
		return nil, nil, err
	}
	oldFiles, err = readFromCommit(commit, modifiedOrDeleted)
	if err != nil {
		return nil, nil, err
	}
	paths := slices.Concat(changed, untracked)
	slices.Sort(paths)
	newFiles, err = readFromWorkingTree(slices.Compact(paths))
	return oldFiles, newFiles, err
}

func listFiles(args ...string) ([]string, error) {
	out, err := git("", slices.Concat(args, goFiles)...)
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), err
}

func readFromWorkingTree(paths []string) (files []sourceFile, err error) {
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		files = append(files, sourceFile{path, text})
	}
	return files, nil
}

// readFromCommit uses one process for all files. Git prints each file as its size, a newline, its
// contents and another newline.
func readFromCommit(commit string, paths []string) (files []sourceFile, err error) {
	var requests strings.Builder
	for _, path := range paths {
		fmt.Fprintf(&requests, "%s:%s\n", commit, path)
	}
	out, err := git(requests.String(), "cat-file", "--batch=%(objectsize)")
	if err != nil {
		return nil, err
	}
	responses := bufio.NewReader(bytes.NewReader(out))
	for _, path := range paths {
		var size int
		if _, err := fmt.Fscanln(responses, &size); err != nil {
			return nil, fmt.Errorf("reading %s:%s: %w", commit, path, err)
		}
		text := make([]byte, size+1)
		if _, err := io.ReadFull(responses, text); err != nil {
			return nil, fmt.Errorf("reading %s:%s: %w", commit, path, err)
		}
		files = append(files, sourceFile{path, text[:size]})
	}
	return files, nil
}

func git(input string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	c := exec.Command("git", args...)
	c.Stdin, c.Stderr = strings.NewReader(input), &stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w: %s", args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}
