//go:build linux

package adopt

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/opens"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Whether a program gets a file is observed, and never derived from names. See
// docs/internals/design/adoption.md#observation.

const (
	// The restart before linking has firstOpenTime to open a file, or longestStart while it is
	// busy.
	firstOpenTime, longestStart = 20 * time.Second, 3 * time.Minute
	// Units are busy if they use busyCPUTime within busyPeriod.
	busyCPUTime, busyPeriod = 500 * time.Millisecond, 5 * time.Second
	// openMargin is added to twice the time that it took.
	openMargin = 10 * time.Second
)

// The reasons to skip a file that only a restart reveals.
const (
	ignoredLink        = "its program opened the file, but not the link, and would lose it; move the value to a file that the program reads through a link, or if another process opened it by chance, try again with --include"
	rewrittenByRestart = "the restart or --reload writes it; adopt the file that it is made from, and omit this one from backups"
)

// openPatience is how long a restart may take to open a file.
func (j *journal) openPatience() time.Duration { return 2*j.OpenTime + openMargin }

// peek reads a published file through a hard link, which no watcher takes for a program's open.
func (h *Host) peek(f *file) ([]byte, error) {
	link := h.runtime() + "/peek-" + rand.Text()
	if err := os.Link(h.backingFile(f), link); err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(link) }()
	return os.ReadFile(link)
}

// awaitOpens returns the paths that nothing opens within a time, and when the last other one was
// opened. It runs --check meanwhile, because some programs read a file only for a request.
func (j *journal) awaitOpens(ctx context.Context, w *opens.Directories, paths []string, limit time.Duration) (unopened []string, took time.Duration) {
	unopened, began := slices.Clone(paths), time.Now()
	_ = await(ctx, limit, func() error {
		before := len(unopened)
		if unopened = slices.DeleteFunc(unopened, w.WasOpened); len(unopened) < before {
			took = time.Since(began)
		}
		if len(unopened) == 0 {
			return nil
		}
		if j.Check != "" {
			_ = runCheck(ctx, "exec 2>/dev/null; "+j.Check) // healthy evaluates it
		}
		return errors.New("a file is unopened")
	})
	return slices.DeleteFunc(unopened, w.WasOpened), took
}

// awaitFirstOpens is awaitOpens for a start of unknown length. It waits longer for busy units,
// because without --check only a missing open shows that a program has lost its file.
func (h *Host) awaitFirstOpens(ctx context.Context, w *opens.Directories, paths []string) (unopened []string, took time.Duration) {
	j, began, limit := &h.journal, time.Now(), firstOpenTime
	unopened = paths
	for len(unopened) > 0 && ctx.Err() == nil && time.Since(began) < limit {
		elapsed, cpuBefore := time.Since(began), h.cpuTimeOf(j.Running)
		h.Log("watching the programs: %d of %d files opened, waiting up to %s more", len(paths)-len(unopened), len(paths), span.String((limit - elapsed).Round(time.Second)))
		left, after := j.awaitOpens(ctx, w, unopened, busyPeriod)
		if len(left) < len(unopened) {
			unopened, took = left, elapsed+after
		}
		limit = firstOpenTime
		if j.Check == "" && h.cpuTimeOf(j.Running)-cpuBefore >= busyCPUTime {
			limit = longestStart
		}
	}
	return unopened, took
}

// skippedFiles returns those of some files that a start has opened before, but nothing opens now.
func (h *Host) skippedFiles(ctx context.Context, w *opens.Directories, files []*file) []*file {
	files = slices.DeleteFunc(slices.Clone(files), func(f *file) bool { return !f.Opened || w.Err() != nil })
	var paths []string
	for _, f := range files {
		paths = append(paths, h.backingFile(f))
	}
	if waiting := slices.DeleteFunc(slices.Clone(paths), w.WasOpened); len(waiting) > 0 {
		h.Log("watching the programs: %d of %d links opened, waiting up to %s more", len(paths)-len(waiting), len(paths), span.String(h.journal.openPatience()))
	}
	unopened, _ := h.journal.awaitOpens(ctx, w, paths, h.journal.openPatience())
	return slices.DeleteFunc(files, func(f *file) bool { return !slices.Contains(unopened, h.backingFile(f)) })
}

func pathsOf(files []*file) string {
	var all []string
	for _, f := range files {
		all = append(all, f.Path)
	}
	return strings.Join(all, ", ")
}

// restartsPrograms reports whether adoption can watch the programs start.
func (j *journal) restartsPrograms() bool { return len(j.Units) > 0 || j.Reload != "" }

// watched returns the files that the restart before linking is for.
func (p *Plan) watched() []*candidate {
	if !p.host.journal.restartsPrograms() {
		return nil
	}
	return slices.DeleteFunc(p.taken(), func(c *candidate) bool { return c.emitted || len(c.Data) == 0 })
}

// observeOriginals restarts the programs, and notes which of the unchanged files they open. A
// failure is left to the restart after linking, because a file can have a value that is out of
// date.
func (p *Plan) observeOriginals(ctx context.Context) error {
	h, j, watched := p.host, &p.host.journal, p.watched()
	if len(watched) == 0 {
		return nil
	}
	var paths, directories []string
	written := map[*candidate]time.Time{}
	for _, c := range watched {
		paths, directories, written[c] = append(paths, c.path), append(directories, filepath.Dir(c.path)), modified(c.path)
	}
	w := opens.WatchDirectories(union(directories)...)
	defer w.Close()
	if err := w.Err(); err != nil {
		return fmt.Errorf("cannot watch the files: %w; raise fs.inotify.max_user_instances and max_user_watches", err)
	}
	var unopened []string
	if j.Running = union(j.Running, h.active(ctx)); len(j.Running) == 0 && j.Reload == "" {
		unopened = paths
	} else {
		h.changed = true
		h.Log("restarting the programs with the original files")
		if err := j.tell(ctx, j.Running, true); err != nil {
			h.Log("warning: with the original files, %v", err)
		}
		var took time.Duration
		unopened, took = h.awaitFirstOpens(ctx, w, paths)
		j.OpenTime = max(j.OpenTime, took.Round(time.Second))
		h.Log("restarted the programs with the original files, and saw %d of %d opened", len(paths)-len(unopened), len(paths))
	}
	for _, c := range watched {
		c.opened = !slices.Contains(unopened, c.path)
		if !modified(c.path).Equal(written[c]) {
			c.skip = rewrittenByRestart
		} else if !c.opened {
			c.skip = c.unlessOpened
		}
	}
	for _, c := range watched {
		if c.skip != "" {
			c.holds = p.secretsIn(c)
		}
	}
	return ctx.Err()
}

func modified(name string) time.Time {
	s, err := os.Lstat(name)
	if err != nil {
		return time.Time{}
	}
	return s.ModTime()
}

// secretsIn returns those that a file has although it is skipped after all. A secret of only such
// files is not stored.
func (p *Plan) secretsIn(c *candidate) (all []*secret) {
	used := p.used()
	for _, e := range p.catalog.entries {
		isStored := e.version > 0 || slices.Contains(used, e.location)
		hasValue := slices.Contains(c.secrets, e.secret) || e.value != "" && c.contains(e.value)
		if isStored && hasValue {
			all = append(all, e.secret)
		}
	}
	return all
}

// dropIgnored ends the adoption of the files whose links the programs have not opened.
func (p *Plan) dropIgnored(ctx context.Context, ignored []*file) error {
	h, before := p.host, p.host.journal
	r, err := h.undo(ctx, ignored, p.originals(), false)
	if err != nil {
		return fmt.Errorf("%s: %s, and the undo failed: %w", pathsOf(ignored), ignoredLink, err)
	}
	if i := slices.IndexFunc(ignored, h.linked); i >= 0 {
		return fmt.Errorf("%s: %s, and the undo failed:\n%s", ignored[i].Path, ignoredLink, strings.Join(r.Remaining, "\n"))
	}
	for i, s := range h.journal.Skipped {
		if slices.ContainsFunc(ignored, func(f *file) bool { return f.Path == s.Path }) {
			h.journal.Skipped[i].Reason = ignoredLink
		}
	}
	if err := h.deliver(ctx); err != nil {
		return err
	}
	if err := cmp.Or(before.restart(ctx), before.healthy(ctx, before.Running, checkTime, nil)); err != nil {
		return fmt.Errorf("after the undo of %s, %w", pathsOf(ignored), err)
	}
	return nil
}

// observedSkip returns what an earlier restart has revealed about a file, so that a repetition
// interrupts no program again.
func (j *journal) observedSkip(name string) string {
	for _, s := range j.Skipped {
		isIgnored := strings.HasPrefix(ignoredLink, s.Reason) // 0.7.0 stored a shorter text
		if s.Path == name && (isIgnored || s.Reason == rewrittenByRestart) {
			return s.Reason
		}
	}
	return ""
}

// unreadBy names where a file with the current version of a secret has not been opened.
func (h *Host) unreadBy(ctx context.Context, s *secret) (all []string, err error) {
	record := opens.ReadRecord(filepath.Join(filepath.Dir(h.IdentityFile()), opens.RecordName))
	for _, f := range h.journal.Files {
		if record[f.output()].Lacks(s.dataPath(), s.version) {
			all = append(all, f.Path+" on "+h.name)
		}
	}
	r, err := h.Cluster.KV(s.Mount).Readers(ctx, s.Path)
	if err != nil {
		return all, err
	}
	for _, x := range s.servers() {
		if x.serial != h.journal.Serial && slices.ContainsFunc(r.Readers, func(r client.Reader) bool { return r.ID == x.serial && r.Unread }) {
			all = append(all, "a file on "+x.String())
		}
	}
	return all, nil
}
