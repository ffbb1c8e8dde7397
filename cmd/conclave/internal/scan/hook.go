package scan

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

const (
	hookMark       = "# Installed by `conclave scan install-hook`."
	previousSuffix = ".before-conclave"
	hookScript     = `#!/bin/sh
` + hookMark + `
# The previous hook runs first, because it can change what is staged.
previous="$(dirname "$0")/pre-commit` + previousSuffix + `"
if [ -x "$previous" ]; then
	%s || exit
fi
conclave=%s
[ -x "$conclave" ] || conclave=conclave
exec "$conclave" scan --staged
`
)

func installHookCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "install-hook [REPOSITORY]",
		Short: "Install a Git hook that rejects commits with secrets",
		Long: `Install a pre-commit hook that runs "conclave scan --staged". An existing hook is
renamed to pre-commit.before-conclave, and runs before the scan.`,
		Example: "  conclave scan install-hook\n  conclave scan install-hook --remove",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			hook, err := hookPath(append(args, ".")[0])
			if err != nil {
				return err
			}
			change := installHook
			if isSet(c, "remove") {
				change = removeHook
			}
			message, err := change(hook)
			if err != nil {
				return err
			}
			return cli.Show(c, map[string]any{"hook": hook, "installed": !isSet(c, "remove")}, cli.Line(message))
		},
	}
	c.Flags().Bool("remove", false, "remove the hook, and restore the previous one")
	return c
}

// hookPath asks Git, which knows about core.hooksPath and linked work trees.
func hookPath(repository string) (string, error) {
	out, err := exec.Command("git", "-C", repository, "rev-parse", "--git-path", "hooks").Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", fmt.Errorf("cannot find the hooks of %s: %s", repository, bytes.TrimSpace(failed.Stderr))
	}
	if err != nil {
		return "", fmt.Errorf("cannot run git: %w", err)
	}
	dir := strings.TrimRight(string(out), "\r\n")
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(repository, dir)
	}
	return filepath.Join(dir, "pre-commit"), nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func installHook(hook string) (message string, err error) {
	program, err := os.Executable()
	if err != nil {
		return "", err
	}
	current, err := os.ReadFile(hook)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	previous, foreign := hook+previousSuffix, exists(hook) && !bytes.Contains(current, []byte(hookMark))
	if foreign && exists(previous) {
		return "", fmt.Errorf("both %s and %s exist; merge them into the first, delete the second, and try again", hook, previous)
	}
	if !foreign {
		current, _ = os.ReadFile(previous) // there may be none
	}
	script := fmt.Sprintf(hookScript, invocation(current), "'"+strings.ReplaceAll(filepath.ToSlash(program), "'", `'\''`)+"'")
	if err := os.MkdirAll(filepath.Dir(hook), 0o755); err != nil {
		return "", err
	}
	staged := hook + ".conclave-new"
	if err := os.WriteFile(staged, []byte(script), 0o755); err != nil {
		return "", err
	}
	message = "Installed " + hook + "."
	if foreign {
		if err := os.Rename(hook, previous); err != nil {
			return "", errors.Join(err, os.Remove(staged))
		}
		message += " The existing hook is now " + previous + ", and runs first."
	}
	return message, os.Rename(staged, hook)
}

// invocation returns the command that runs the previous hook. A shell script keeps its original
// name in $0, by which hook managers such as Husky choose their work, unless it looks for its own
// file.
func invocation(previous []byte) string {
	line, _, _ := bytes.Cut(previous, []byte("\n"))
	interpreter, ok := strings.CutPrefix(strings.TrimSpace(string(line)), "#!")
	fields := strings.Fields(interpreter)
	isShell := func(program string) bool { return filepath.Base(program) == "sh" || filepath.Base(program) == "bash" }
	usesName := bytes.Contains(previous, []byte("$0")) || bytes.Contains(previous, []byte("${0"))
	usesFile := bytes.Contains(previous, []byte("readlink")) || bytes.Contains(previous, []byte("realpath")) || bytes.Contains(previous, []byte("BASH_SOURCE"))
	if ok && usesName && !usesFile && (len(fields) > 0 && isShell(fields[0]) || len(fields) > 1 && isShell(fields[1])) {
		return strings.Join(fields, " ") + ` -c "$(cat "$previous")" "$0" "$@"`
	}
	return `"$previous" "$@"`
}

func removeHook(hook string) (message string, err error) {
	current, err := os.ReadFile(hook)
	if err != nil || !bytes.Contains(current, []byte(hookMark)) {
		return "", fmt.Errorf("%s is not Conclave's hook; nothing was changed", hook)
	}
	if exists(hook + previousSuffix) {
		return "Restored the previous " + hook + ".", os.Rename(hook+previousSuffix, hook)
	}
	return "Removed " + hook + ".", os.Remove(hook)
}
