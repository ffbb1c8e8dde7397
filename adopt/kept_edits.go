//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/editbox"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/private"
)

// editKeyAt is the secret that decrypts the edits of this app's servers.
func (h *Host) editKeyAt() location {
	return location{secretsOf(h.journal.Files...)[0].Mount, h.app() + "/edits.key"}
}

func (h *Host) editKey(ctx context.Context) (string, error) {
	at := h.editKeyAt()
	stored, err := h.Cluster.KV(at.Mount).Get(ctx, at.Path)
	if err != nil {
		return "", fmt.Errorf("cannot read %s: %w", at, err)
	}
	return stored.Field("content"), nil
}

func (h *Host) ensureEditKey(ctx context.Context) error {
	if len(h.journal.Files) == 0 || h.journal.ReadOnly {
		return nil
	}
	key, err := h.editKey(ctx)
	if errors.Is(err, client.ErrNotFound) && h.AsServer {
		return errors.New("the app's first server with writable files needs a login; add --read-only")
	} else if errors.Is(err, client.ErrNotFound) {
		at := h.editKeyAt()
		_, failed := h.Cluster.KV(at.Mount).Put(ctx, at.Path, client.Object(map[string]string{"content": editbox.NewKey()}), client.CheckAndSet(0),
			client.SetClass(client.Variables), client.SetCustom(map[string]string{exposure.IssuedBy: exposure.Elsewhere}))
		if key, err = h.editKey(ctx); err != nil { // another server can have been first
			err = fmt.Errorf("cannot create %s: %w; if it was deleted, undelete it, because the kept edits of all servers need it", at, cmp.Or(failed, err))
		}
	}
	if err == nil {
		h.journal.Recipient, err = editbox.Public(key)
	}
	return err
}

// keptEdits describes the edits that the agent has replaced, and decrypts those from before a
// reboot.
func (h *Host) keptEdits(ctx context.Context, files []*file) (all []string) {
	if h.mounted() {
		return nil
	}
	for _, f := range files {
		if r, _ := agent.ReadChangeRecord(h.changeRecord(f)); r.Edited && !exists(h.target(f)) && agent.KeptEdits(h.directory(), f.output()) == nil {
			all = append(all, fmt.Sprintf("%s had an edit before the last reboot. Start the agent, then run `conclave adopt status` to get its copy", f.Path))
		}
		for _, name := range agent.KeptEdits(h.directory(), f.output()) {
			what := "was replaced by the agent, which kept a copy"
			if strings.HasSuffix(name, ".lost") {
				what = "the agent could not keep"
			} else if err := h.decrypt(ctx, name); err != nil {
				what += fmt.Sprintf(" that is still encrypted (%v)", err)
			}
			all = append(all, fmt.Sprintf("%s had an edit that %s. Repeat it with `conclave adopt edit`, then delete %s", f.Path, what, name))
		}
	}
	return all
}

func (h *Host) decrypt(ctx context.Context, name string) error {
	text, err := os.ReadFile(name)
	if err != nil || !editbox.IsEncrypted(text) {
		return err
	}
	key, err := h.editKey(ctx)
	if err != nil {
		return err
	}
	if text, err = editbox.Decrypt(key, text); err != nil {
		return fmt.Errorf("%w; roll %s back", err, h.editKeyAt())
	}
	return private.Replace(name, text)
}

func (h *Host) changeRecord(f *file) string {
	return filepath.Join(filepath.Dir(h.IdentityFile()), f.output()+"."+f.ID)
}
