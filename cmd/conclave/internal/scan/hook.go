package scan

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const (
	hookMark       = "# Installed by `conclave scan install-hook`."
	previousSuffix = ".before-conclave"
	frameworkMark  = "hook-impl"
	// The pre-commit framework adds legacySuffix to a hook that it replaces, and runs it.
	legacySuffix = ".legacy"
	hookScript   = `#!/bin/sh
` + hookMark + `
# The previous hook runs first, because it can change what is staged.
previous="$(dirname "$0")/pre-commit` + previousSuffix + `"
# The pre-commit framework fails if a hook that it runs starts it again.
if [ -n "$PRE_COMMIT_RUNNING_LEGACY" ] && grep -qs ` + frameworkMark + ` "$previous"; then
	:
elif [ -x "$previous" ]; then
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
	hook := filepath.Join(dir, "pre-commit")
	if hasMark(hook+legacySuffix, hookMark) && hasMark(hook, frameworkMark) && !hasMark(hook, hookMark) {
		hook += legacySuffix
	}
	return hook, nil
}

func hasMark(path, mark string) bool {
	text, err := textfile.Unlimited.ReadFile(path)
	return err == nil && bytes.Contains(text, []byte(mark))
}

func previousOf(hook string) string { return strings.TrimSuffix(hook, legacySuffix) + previousSuffix }

// areStaged tells a commit from `pre-commit run --all-files`, which differ only in the files that
// the framework passes.
func areStaged(paths []string) (bool, error) {
	out, err := exec.Command("git", "diff", "--cached", "--name-only", "--no-ext-diff", "-z").Output()
	if err != nil {
		return false, fmt.Errorf("cannot list the staged files; run --pre-commit in the root of a repository: %w", err)
	}
	staged := strings.Split(string(out), "\x00")
	return !slices.ContainsFunc(paths, func(p string) bool { return !slices.Contains(staged, filepath.ToSlash(p)) }), nil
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
	current, err := textfile.Unlimited.ReadFile(hook)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	previous, foreign := previousOf(hook), exists(hook) && !bytes.Contains(current, []byte(hookMark))
	if foreign && exists(previous) {
		return "", fmt.Errorf("both %s and %s exist; merge them into the first, delete the second, and try again", hook, previous)
	}
	if !foreign {
		current, _ = textfile.Unlimited.ReadFile(previous) // there may be none
	}
	script := fmt.Sprintf(hookScript, invocation(current), advice.Quote(filepath.ToSlash(program)))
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
	if !hasMark(hook, hookMark) {
		return "", fmt.Errorf("%s is not Conclave's hook; nothing was changed", hook)
	}
	if strings.HasSuffix(hook, legacySuffix) && hasMark(previousOf(hook), frameworkMark) { // it was installed again
		return "Removed " + hook + ".", errors.Join(os.Remove(previousOf(hook)), os.Remove(hook))
	}
	if exists(previousOf(hook)) {
		return "Restored the previous " + hook + ".", os.Rename(previousOf(hook), hook)
	}
	return "Removed " + hook + ".", os.Remove(hook)
}
