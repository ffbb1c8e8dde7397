//go:build unix

package script

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
	"github.com/conclave-secrets/conclave/rotator"
)

// No test here is parallel: a fork while a script is being written makes its start fail.

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func shell(t *testing.T, body string) *Script {
	file := filepath.Join(t.TempDir(), "a script")
	must(t, testfile.Write(file, []byte("#!/bin/sh\n"+body), 0o700))
	s, err := Open(file, io.Discard)
	must(t, err)
	return s
}

func TestUnclearOutputIsAnErrorThatDoesNotQuoteIt(t *testing.T) {
	for _, body := range []string{
		"echo canary", "echo canary >&2; exit 1", "echo rejected; exit 1", "echo rejected canary", "echo accepted; echo rejected", "yes canary", "echo null",
		`echo '{"value":"canary"}'; exit 1`, `echo '{"value":"canary"}{}'`, `echo '{"value":null}'`, `echo '{"value":1}'`, `echo '{"canary":"b"}'`,
		`echo '{"value":"a","id":"canary"}'`, `printf '{"value":"\377"}'`,
	} {
		s := shell(t, body)
		_, issue := s.Issue(t.Context(), rotator.Request{})
		_, check := s.Check(t.Context(), rotator.Request{}, rotator.Credential{})
		if issue == nil || check == nil || strings.Contains(errors.Join(issue, check).Error(), "canary") {
			t.Errorf("%s: %v, %v", body, issue, check)
		}
	}
}

func TestWhatAScriptGets(t *testing.T) {
	t.Setenv("CONCLAVE_TOKEN", "login")
	const text = "'\"$(false)\n\\é"
	s := shell(t, `printf '%s|' "$*" "$CONCLAVE_TOKEN" "$KEY" "$TMPDIR"; cat`)
	out, err := s.run(t.Context(), "check", rotator.Request{Environment: map[string]string{"KEY": text}}, rotator.Credential{Value: text})
	must(t, err)
	got := strings.Split(out, "|")
	var in struct{ Target rotator.Credential }
	must(t, json.Unmarshal([]byte(got[4]), &in))
	if _, err := os.Stat(got[3]); err == nil || got[3] == "" || !slices.Equal(got[:3], []string{"check", "", text}) || in.Target.Value != text {
		t.Errorf("got %q; its temporary directory: %v", got, err)
	}
}

func TestTheClusterCannotSendCode(t *testing.T) {
	s := shell(t, "")
	dir := filepath.Dir(s.path)
	must(t, os.WriteFile(filepath.Join(dir, "notes"), nil, 0o600))
	must(t, os.Mkdir(filepath.Join(dir, "sub"), 0o700))
	names, lookup, err := Directory(dir, io.Discard)
	if !slices.Equal(names, []string{"a script"}) {
		t.Fatal(names, err)
	}
	for _, name := range []string{"sh", "/bin/sh", "sub/../a script", "notes", "sub", ""} {
		if _, err := lookup(name); err == nil {
			t.Errorf("%q is a script", name)
		}
	}
	for _, name := range []string{"BASH_ENV", "LD_PRELOAD", "PATH", "PYTHONWARNINGS", "HOME", "PATH=/tmp:", "BASH_FUNC_jq%%"} {
		if s.Revoke(t.Context(), rotator.Request{Environment: map[string]string{name: "x"}}, rotator.Credential{}) == nil {
			t.Errorf("the cluster can set %s", name)
		}
	}
}

func TestAStoppedScriptLeavesNoProcess(t *testing.T) {
	s := shell(t, `sleep 3600 >"$0.pipe" & wait`)
	must(t, syscall.Mkfifo(s.path+".pipe", 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error)
	go func() { done <- s.Revoke(ctx, rotator.Request{}, rotator.Credential{}) }()
	pipe, err := os.Open(s.path + ".pipe")
	must(t, err)
	defer pipe.Close()
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	_, err = io.ReadAll(pipe) // until the child is gone
	must(t, err)
}

// A numeric ID or another field failed the rotation after the key was issued.
func TestIssuedFields(t *testing.T) {
	t.Parallel()
	for out, want := range map[string]rotator.Credential{
		`{"value": "v", "id": 12345678901234567890}`:  {Value: "v", ID: "12345678901234567890"},
		`{"value": "v", "id": null, "scopes": ["a"]}`: {Value: "v"},
	} {
		if got, ok := parseIssued(out); !ok || got != want {
			t.Errorf("%s is read as %v, %t", out, got, ok)
		}
	}
	for _, out := range []string{`{"value": "v", "id": [1]}`, `{"token": "v"}`} {
		if _, ok := parseIssued(out); ok {
			t.Errorf("%s is accepted", out)
		}
	}
}

func FuzzIssued(f *testing.F) {
	f.Add(`{"value":"a","id":"b"}`)
	f.Fuzz(func(t *testing.T, out string) {
		if c, ok := parseIssued(out); ok && (c.Value == "" || !json.Valid([]byte(out))) {
			t.Errorf("%q is accepted", out)
		}
	})
}
