package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

func kvEdit() *cobra.Command {
	return &cobra.Command{
		Use: "edit PATH", Short: "Change a secret in your editor", Args: positional("PATH"), ValidArgsFunction: completePath,
		Long: `Change a secret in the editor that VISUAL or EDITOR names, on Linux.

The file lies in a private folder in memory, which is removed afterwards. Your editor may keep a history of its
own elsewhere. If somebody else writes the secret meanwhile, nothing is changed.`,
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
			value, changed, err := edited(c, s)
			if err != nil {
				return err
			}
			if !changed {
				return show(c, written{args[0], client.Version{Number: s.Version, Created: s.Created}}, line("Nothing was changed."))
			}
			version, err := kv.Put(c.Context(), path, value, client.CheckAndSet(s.Version))
			return showVersion(c, args[0], version, err)
		},
	}
}

func edited(c *cobra.Command, s *client.Secret) (value client.Value, changed bool, err error) {
	if !s.IsObject() {
		after, err := inEditor("value", s.Bytes())
		if !bytes.Contains(s.Bytes(), []byte("\n")) {
			after = trimLine(after)
		}
		return client.Bytes(after), len(after) > 0 && !bytes.Equal(after, s.Bytes()), err
	}
	var before bytes.Buffer
	if err := encodeJSON(&before, json.RawMessage(s.Bytes()), "  "); err != nil {
		return value, false, err
	}
	for text := before.Bytes(); ; {
		if text, err = inEditor("value.json", text); err != nil || bytes.Equal(text, before.Bytes()) {
			return value, false, err
		}
		text = textfile.UTF8(text)
		if err = jsonobject.Check(text); err == nil || !interactive() || confirm(c, "%v. The editor opens again.", err) != nil {
			return client.Object(json.RawMessage(text)), true, err
		}
	}
}

func inEditor(name string, text []byte) ([]byte, error) {
	busy.stop()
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
		return nil, fmt.Errorf("the editor has failed, so nothing is changed: %w", err)
	}
	return os.ReadFile(file)
}
