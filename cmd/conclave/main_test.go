package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// programs are what scripts can run.
var programs = map[string]func(){"conclave": main, "browser": browser, "console-browser": consoleBrowser}

func TestMain(m *testing.M) {
	userpass.Weaken()
	testscript.Main(heavyPackage{m}, programs)
}

// heavyPackage runs the tests, after testscript has found that this process is none of the
// programs.
type heavyPackage struct{ m *testing.M }

func (p heavyPackage) Run() int { return testsize.HeavyPackage(p.m) }

// browser follows an address through all redirects, as the one of a person who is logged in at
// their identity provider does.
func browser() {
	r, err := http.Get(os.Args[1])
	if err == nil && r.StatusCode != http.StatusOK {
		err = errors.New(r.Status)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// TestOffline runs the scripts that need no cluster.
func TestOffline(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{Dir: "testdata/script/offline", Setup: home, RequireExplicitExec: true})
}

// home gives a script its own folder for contexts and no settings of the machine.
func home(e *testscript.Env) error {
	e.Setenv("HOME", e.WorkDir)
	e.Setenv("XDG_CONFIG_HOME", filepath.Join(e.WorkDir, "config"))
	return os.MkdirAll(filepath.Join(e.WorkDir, "config"), 0o700)
}
