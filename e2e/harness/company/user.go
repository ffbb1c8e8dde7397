//go:build linux

package company

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// User is a person or a machine that runs the CLI.
type User struct {
	Name string
	// Home has the user's context, and is the working directory of the user's commands.
	Home string
	// Password is set for a userpass user.
	Password string

	company       *Company
	build         *harness.Build
	env           []string
	input         string
	terminal      *os.File
	recoveryCodes chan string
}

// NewUser returns a user who has no login yet.
func (c *Company) NewUser(name string) *User {
	c.t.Helper()
	return c.newUser(name, filepath.Join(c.Cluster.Dir, "home", name))
}

func (c *Company) newUser(name, home string) *User {
	u := &User{Name: name, Home: home, company: c}
	if err := os.MkdirAll(u.Home, 0o700); err != nil {
		c.t.Fatal(err)
	}
	inherited := slices.DeleteFunc(c.Cluster.Environment(), func(v string) bool { return strings.HasPrefix(v, "VAULT_") })
	u.env = append(inherited, "HOME="+u.Home)
	return u
}

// With returns the user with more environment variables, each as NAME=VALUE.
func (u *User) With(variables ...string) *User {
	other := *u
	other.env = slices.Concat(u.env, variables)
	return &other
}

// Using returns the user with another build of the CLI.
func (u *User) Using(build harness.Build) *User {
	other := *u
	other.build = &harness.Build{Path: harness.Binary(u.company.t, build)} // built before any command's deadline
	return &other
}

// Input returns the user with a text as the standard input of commands.
func (u *User) Input(text string) *User {
	other := *u
	other.input = text
	return &other
}

// WriteFile writes an executable file in Home, and returns its path.
func (u *User) WriteFile(name, content string) string {
	u.company.t.Helper()
	return u.company.write(filepath.Join(u.Home, name), content)
}

// Try runs conclave and returns its standard output. The error has its standard error, and wraps an
// *exec.ExitError.
func (u *User) Try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	var stdout, stderr bytes.Buffer
	x := u.command(ctx, args)
	x.Stdout, x.Stderr = &stdout, &stderr
	wait, err := u.start(x)
	if err == nil {
		err = wait()
	}
	if err != nil {
		err = fmt.Errorf("%s: conclave %s: %w\n%s", u.Name, strings.Join(args, " "), err, stderr.Bytes())
	}
	return stdout.String(), err
}

// Run is Try for a command that must succeed. It stops the test that started the company, so use
// Try in a subtest.
func (u *User) Run(args ...string) string {
	u.company.t.Helper()
	out, err := u.Try(args...)
	if err != nil {
		u.company.t.Fatal(err)
	}
	return out
}

// Begin is Run for a command that may leave work, and then exits with code 3.
func (u *User) Begin(args ...string) (out string, workRemains bool) {
	u.company.t.Helper()
	out, err := u.Try(args...)
	if exit, exited := errors.AsType[*exec.ExitError](err); err != nil && (!exited || exit.ExitCode() != 3) {
		u.company.t.Fatal(err, out)
	}
	return out, err != nil
}

// Denied fails the test unless a command fails for lack of a permission.
func (u *User) Denied(args ...string) {
	u.company.t.Helper()
	if _, err := u.Try(args...); err == nil || !strings.Contains(err.Error(), "permission denied") {
		u.company.t.Errorf("%s: conclave %s was not denied: %v", u.Name, strings.Join(args, " "), err)
	}
}

func (u *User) command(ctx context.Context, args []string) *exec.Cmd {
	x := exec.CommandContext(ctx, harness.Binary(u.company.t, *cmp.Or(u.build, &u.company.build)), args...)
	x.Dir, x.Env, x.Stdin = u.Home, u.env, strings.NewReader(u.input)
	if u.terminal != nil {
		x.Stdin = u.terminal
	}
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return x
}
