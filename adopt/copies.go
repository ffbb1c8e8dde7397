//go:build linux

package adopt

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/tree"
	"github.com/conclave-secrets/conclave/scan"
)

// recordPaths keeps the arguments unresolved, because a link such as "current" changes its target.
func (p *Plan) recordPaths() {
	j := &p.host.journal
	j.Paths = union(j.Paths, p.given)
	if j.Scanned.IsZero() {
		j.Scanned = p.began
	}
}

// siblings returns the files that begin with the name of a file, such as a table that was built
// from it. Directories have none.
func siblings(names []string) (all []string) {
	for _, name := range names {
		if s, err := os.Stat(name); err != nil || s.IsDir() {
			continue
		}
		entries, _ := os.ReadDir(filepath.Dir(name))
		for _, e := range entries {
			if e.Type().IsRegular() && strings.HasPrefix(e.Name(), filepath.Base(name)+".") {
				all = append(all, filepath.Join(filepath.Dir(name), e.Name()))
			}
		}
	}
	return all
}

// searchRoots returns the recorded paths as they resolve now, the skipped files, and the copies
// that restarts have written.
func (h *Host) searchRoots() (roots []string) {
	var all []string
	for _, name := range h.journal.Paths {
		if resolved, err := h.resolve(name); err == nil {
			all = append(all, resolved)
		}
	}
	all = slices.Concat(all, siblings(all), h.writtenCopies())
	for _, s := range h.journal.Skipped {
		all = append(all, s.Path)
	}
	for _, name := range union(all) {
		if exists(name) && !within(name, roots...) {
			roots = append(roots, name)
		}
	}
	return roots
}

// isOwn reports whether a path is one that no scan enters.
func (h *Host) isOwn(name string) bool {
	own := []string{filepath.Dir(h.directory()), filepath.Dir(h.runtime()), h.templates(), filepath.Dir(h.journalFile()), filepath.Dir(h.IdentityFile())}
	return strings.HasSuffix(name, "/.git/objects") || within(name, own...)
}

// scanFile returns a file's findings, and its content up to just above maxFile.
func scanFile(ctx context.Context, scanner *scan.Scanner, f *tree.File) ([]byte, *scan.Result, error) {
	data, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		return nil, nil, err
	}
	result, err := scanner.Reader(ctx, f.Name(), io.MultiReader(bytes.NewReader(data), f))
	return data, result, err
}

func valuesOf(secrets iter.Seq[*secret]) (all []string) {
	for s := range secrets {
		all = append(all, s.value)
	}
	return all
}

// findCopies returns the files that have each of some values. Of the files that have not changed
// since a time, it reads only the skipped ones.
func (h *Host) findCopies(ctx context.Context, values []string, since time.Time) (map[string][]string, error) {
	known := map[string]bool{}
	for _, s := range h.journal.Skipped {
		known[s.Path] = true
	}
	return h.search(ctx, h.searchRoots(), values, func(name string, s *unix.Stat_t) bool { return s.Ctim.Nano() >= since.UnixNano() || known[name] })
}

// search looks for values in the selected files below some roots, except for logs and backups that
// nobody has named.
func (h *Host) search(ctx context.Context, roots, values []string, selects func(string, *unix.Stat_t) bool) (map[string][]string, error) {
	found, trimmed := map[string][]string{}, map[string]string{}
	for _, value := range values {
		trimmed[value] = strings.TrimSpace(value)
	}
	scanner, err := newScanner(slices.Collect(maps.Values(trimmed)))
	if err != nil || len(values) == 0 {
		return found, err
	}
	visitor := tree.Visitor{
		Skips: func(name string) bool {
			var s unix.Stat_t
			isFile := unix.Lstat(name, &s) == nil && s.Mode&unix.S_IFMT == unix.S_IFREG
			return ctx.Err() != nil || isFile && !selects(name, &s) || h.isOwn(name)
		},
		File: func(f *tree.File) error {
			isInert := inertFile.MatchString(f.Name()) && !h.journal.skippedInUse(f.Name())
			if isInert || h.journal.file(f.Name()) != nil {
				return nil
			}
			data, result, err := scanFile(ctx, scanner, f)
			if err != nil || len(result.Findings) == 0 {
				return err
			}
			c := &candidate{findings: result.Findings, Original: tree.Original{Data: data}}
			for value, text := range trimmed {
				if c.contains(text) {
					found[value] = append(found[value], f.Name())
				}
			}
			return nil
		},
		Link:   func(string, string) {},
		Failed: func(name string, err error) { h.Log("warning: %q was not searched for copies: %v", name, err) },
	}
	for _, root := range roots {
		if err := tree.Walk(root, visitor); err != nil && exists(root) {
			return nil, fmt.Errorf("cannot search %s for copies: %w", root, err)
		}
	}
	return found, ctx.Err()
}

// changedSince allows for the coarse clock of file systems.
func (j *journal) changedSince() time.Time {
	if j.Scanned.IsZero() {
		return time.Unix(0, 0)
	}
	return j.Scanned.Add(-2 * time.Second)
}

// reportCopies names the plaintext copies that have appeared since the adoption.
func (h *Host) reportCopies(ctx context.Context, r *Report, secrets []*secret) {
	j := &h.journal
	found, err := h.findCopies(ctx, valuesOf(slices.Values(secrets)), j.changedSince())
	if err != nil {
		r.remains("%v.", err)
	}
	names := map[string][]string{}
	for _, s := range secrets {
		for _, name := range found[s.value] {
			names[name] = append(names[name], s.name())
		}
	}
	for _, s := range j.Skipped {
		delete(names, s.Path)
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		r.remains("%s has a plaintext copy of %s. Remove the value from it. If a program writes the file, keep its directory in memory, and out of backups.", name, strings.Join(names[name], ", "))
	}
}

// copiesOfEarlier returns the files and processes that have an earlier value of a secret which is
// not retired.
func (h *Host) copiesOfEarlier(ctx context.Context, s *secret, versions map[uint32]string) ([]string, error) {
	var values []string
	for n, value := range versions {
		if n > s.number(retiredKey) && value != s.value && value != "" {
			values = append(values, value)
		}
	}
	found, err := h.findCopies(ctx, values, h.journal.changedSince())
	running := slices.DeleteFunc(h.processes(), func(p process) bool { return !slices.ContainsFunc(values, p.has) })
	return append(union(slices.Collect(maps.Values(found))...), holders(running)...), err
}

// listed names a few of many files.
func listed(names []string) string {
	const most = 3
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// checkCopies fails if one of some other secrets still has an earlier value of a secret.
func (h *Host) checkCopies(ctx context.Context, s *secret, others []*secret) error {
	if s.version == 1 {
		return nil
	}
	versions, _ := h.history(ctx, s) // a server's own identity may not read them
	slices.SortFunc(others, func(a, b *secret) int { return strings.Compare(a.Path, b.Path) })
	for _, o := range others {
		areBothAccounts := o.account != nil && s.account != nil // rotate has compared those
		if o.location == s.location || areBothAccounts {
			continue
		}
		for _, old := range versions {
			if old != s.value && strings.TrimSpace(old) != "" && o.contains(strings.TrimSpace(old)) {
				return fmt.Errorf("%s still has an earlier value, and its programs may be locked out; run `conclave adopt replace %s` where it is adopted", o.location, advice.Quote(o.name()))
			}
		}
	}
	return nil
}

// checkTeamCopies is checkCopies for the adopted secrets of the team, or with a server's own
// identity, for those of the server.
func (h *Host) checkTeamCopies(ctx context.Context, s *secret) error {
	if h.AsServer {
		own, err := h.readAll(ctx, secretsOf(h.journal.Files...))
		return cmp.Or(err, h.checkCopies(ctx, s, slices.Collect(maps.Values(own))))
	}
	c, err := h.catalog(ctx)
	if err != nil {
		return err
	}
	var adopted []*secret
	for _, e := range c.entries {
		if len(e.servers()) == 0 {
			continue
		}
		if _, err := h.had(ctx, e, ""); err != nil {
			return err
		}
		adopted = append(adopted, e.secret)
	}
	return h.checkCopies(ctx, s, adopted)
}
