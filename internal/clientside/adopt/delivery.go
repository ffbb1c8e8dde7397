//go:build linux

package adopt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/internal/private"
)

// manualStart is how long a person has to start the agent on a server without systemd.
const manualStart = 10 * time.Minute

func hclString(text string) string {
	return strings.NewReplacer("${", "$${", "%{", "%%{").Replace(strconv.Quote(text))
}

func (h *Host) agentConfig() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# Written by \"conclave adopt\", which overwrites changes.\ndirectory  = %q\nallow_disk = %t\n\n", h.directory(), h.journal.AllowDisk)
	fmt.Fprintf(&b, "cluster { context = %q }\n\non_change { command = [\"/bin/sh\", %q] }\n", h.IdentityFile(), h.templates()+"/reload")
	for _, f := range h.journal.Files {
		fmt.Fprintf(&b, "\ntemplate %q {\n  source = %q\n  link   = %s\n", f.output(), h.templateFile(f), hclString(f.Path))
		fmt.Fprintf(&b, "  owner  = \"%d\"\n  mode   = \"%04o\"\n", f.Readers.UID, f.mode())
		if f.Readers.Mode&0o044 != 0 {
			fmt.Fprintf(&b, "  group  = \"%d\"\n", f.Readers.GID)
		}
		fmt.Fprintf(&b, "\n  change_recipient = %q\n  change_record = %q\n}\n", h.journal.Recipient, h.changeRecord(f))
	}
	return b.Bytes()
}

func (h *Host) templateFile(f *file) string { return filepath.Join(h.templates(), f.output()+".tpl") }

// reloadScript restarts units, because a reload does not read an EnvironmentFile again. It must not
// wait for them, because they wait for the agent.
func (h *Host) reloadScript() []byte {
	command := cmp.Or(h.journal.Reload, "true")
	if h.journal.Reload == "" && len(h.journal.Units) > 0 {
		command = "systemctl --no-block try-restart " + strings.Join(h.journal.Units, " ")
	}
	return fmt.Appendf(nil, "test -e '%s' && exit 0\n%s\n", h.holdFile(), command)
}

// configure writes the agent's files for the journal, and restarts the agent.
func (h *Host) configure(ctx context.Context) error {
	err := cmp.Or(makeDir(h.templates(), 0o700), makeDir(h.directory(), 0o755), private.Replace(h.templates()+"/reload", h.reloadScript()))
	previous, _ := os.ReadFile(h.configFile())
	changed := !bytes.Equal(previous, h.agentConfig()) || slices.ContainsFunc(h.journal.Files, func(f *file) bool { return !f.Delivered })
	obsolete, _ := filepath.Glob(h.templates() + "/*.tpl")
	for _, f := range h.journal.Files {
		err = cmp.Or(err, private.Replace(h.templateFile(f), f.template()))
		obsolete = slices.DeleteFunc(obsolete, func(name string) bool { return name == h.templateFile(f) })
	}
	if err != nil {
		return err
	}
	if err := private.Replace(h.configFile(), h.agentConfig()); err != nil {
		return err
	}
	if err := removeAll(obsolete...); err != nil {
		return err
	}
	h.Log("wrote %s", h.configFile())
	if !h.hasSystemd() {
		if !changed && h.upToDate(ctx) {
			return nil
		}
		h.Log("start or restart this command now, and start it at boot: conclave agent --config %s", h.configFile())
		return nil
	}
	return h.startAgent(ctx)
}

// deliver returns when the agent has written exactly the expected files. Only then do the units
// depend on it.
func (h *Host) deliver(ctx context.Context) error {
	secrets, err := h.readAll(ctx, secretsOf(h.journal.Files...))
	if err != nil {
		return err
	}
	if err := h.ensureEditKey(ctx); err != nil {
		return err
	}
	if err := h.configure(ctx); err != nil {
		return err
	}
	limit := h.Wait
	if !h.hasSystemd() {
		limit = manualStart
	}
	if err := await(ctx, limit, func() error { return h.delivered(secrets, h.journal.Files...) }); err != nil {
		return err
	}
	for _, f := range h.journal.Files {
		f.Delivered = true
	}
	if err := h.save(); err != nil {
		return err
	}
	h.Log("verified the agent's files")
	return h.orderUnits(ctx)
}

func (h *Host) delivered(secrets map[location]*secret, files ...*file) error {
	if state, err := agent.Probe(h.directory()); err != nil || !state.Ready {
		return errors.Join(fmt.Errorf("the agent is not ready (%s); see the log of %s", strings.Join(state.Problems, "; "), h.agentName()), err)
	}
	for _, f := range files {
		want, _, err := f.render(secrets)
		if err != nil {
			return err
		}
		var s unix.Stat_t
		got, _ := os.ReadFile(h.target(f))
		if !bytes.Equal(got, want) || unix.Stat(h.target(f), &s) != nil ||
			s.Uid != f.Readers.UID || fs.FileMode(s.Mode).Perm()&^0o200 != f.mode() || s.Mode&0o040 != 0 && s.Gid != f.Readers.GID {
			return fmt.Errorf("the agent's file for %q has other content or permissions than expected; see the log of %s, and repeat `conclave adopt`", f.Path, h.agentName())
		}
	}
	return nil
}

func (h *Host) upToDate(ctx context.Context) bool {
	secrets, err := h.readAll(ctx, secretsOf(h.journal.Files...))
	return err == nil && h.delivered(secrets, h.journal.Files...) == nil
}

func (h *Host) agentName() string {
	if h.hasSystemd() {
		return h.agentUnit()
	}
	return "`conclave agent --config " + h.configFile() + "`"
}

func removeAll(names ...string) error {
	for _, name := range names {
		if err := os.RemoveAll(name); err != nil {
			return err
		}
	}
	return nil
}
