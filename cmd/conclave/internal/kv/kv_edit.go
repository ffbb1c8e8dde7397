package kv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

func kvEdit() *cobra.Command {
	return &cobra.Command{
		Use: "edit PATH", Short: "Edit a secret in a text editor", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Long: `Edit a secret in the editor set in VISUAL or EDITOR (Linux only).

The temporary file is kept in a private in-memory directory and deleted
afterward. Your editor may keep its own history elsewhere. If the secret changes
while you edit it, your edit is not saved.`,
		Example: "  conclave kv edit secret/app/db\n  EDITOR='code --wait' conclave kv edit secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			s, err := kv.Get(c.Context(), path)
			if err != nil {
				return err
			}
			warnOfReferences(c, s)
			name, before, err := editable(s)
			if err != nil {
				return err
			}
			for text := before; ; {
				if text, err = inEditor(name, text); err != nil {
					return err
				}
				if text = withoutAdditions(before, text); len(text) == 0 || bytes.Equal(text, before) {
					return cli.Show(c, written{args[0], versionOf(s)}, cli.Line("No changes to save."))
				}
				value := client.Bytes(text)
				if s.IsObject() {
					value, err = client.Object(json.RawMessage(text)), jsonobject.Check(text)
				}
				var version client.Version
				if err == nil {
					version, err = replace(c, kv, s, value)
				}
				if err == nil || !mayReopen(c, err) {
					return showVersion(c, args[0], version, err)
				}
			}
		},
	}
}

func mayReopen(c *cobra.Command, failure error) bool {
	if !cli.MayAsk(c) {
		return false
	}
	yes, _ := cli.AskYesNo(c, failure.Error()+". Reopen the editor with your changes?")
	return yes
}

func editable(s *client.Secret) (name string, text []byte, err error) {
	if s.IsObject() {
		var indented bytes.Buffer
		err := plainjson.Write(&indented, json.RawMessage(s.Bytes()), "  ")
		return "value.json", indented.Bytes(), err
	}
	if !utf8.Valid(s.Bytes()) || bytes.ContainsRune(s.Bytes(), 0) {
		return "", nil, errors.New("the value is binary and cannot be edited; replace it with `conclave kv put PATH --bytes FILE`")
	}
	return "value", s.Bytes(), nil
}

// withoutAdditions removes what editors add by themselves: a byte-order mark and a last line end.
func withoutAdditions(before, after []byte) []byte {
	if bytes.Equal(before, textfile.UTF8(before)) {
		after = textfile.UTF8(after)
	}
	for _, end := range [][]byte{{'\n'}, {'\r'}} {
		if bytes.HasSuffix(before, end) {
			break
		}
		after = bytes.TrimSuffix(after, end)
	}
	return after
}

func inEditor(name string, text []byte) ([]byte, error) {
	cli.Spinner.Stop()
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // it is for the editor
	defer signal.Reset(os.Interrupt)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	folder, err := agent.MemoryFolder()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(folder)
	file := filepath.Join(folder, name)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return nil, err
	}
	editor := exec.CommandContext(ctx, "sh", "-c", "exec "+cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"), "vi")+` "$1"`, "editor", file)
	editor.Stdin, editor.Stdout, editor.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := editor.Run(); err != nil {
		return nil, fmt.Errorf("the editor failed; nothing was written: %w", err)
	}
	return textfile.MaxValue.ReadFile(file)
}
