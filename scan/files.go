package scan

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// Files scans files and directories. It follows a symbolic link only if paths names it.
//
// root is the directory of a repository, or empty. Findings below it have relative paths and
// fingerprints.
func (s *Scanner) Files(ctx context.Context, root string, paths ...string) (*Result, error) {
	return s.walk(ctx, KindFiles, root, paths)
}

// Host scans files and directories of a server. Unlike Files, it stays on the file system of each
// path, and includes the paths that the default rules leave out of repositories.
func (s *Scanner) Host(ctx context.Context, paths ...string) (*Result, error) {
	return s.walk(ctx, KindHost, "", paths)
}

// agentGeneration begins the names of the directories in which the agent keeps its files.
const agentGeneration = "..gen-"

// entry is a file or directory.
type entry struct {
	file string // for the operating system
	path string // for findings
	// parent is nil for a path that the caller has named.
	parent *entry
	info   fs.FileInfo
}

func (e *entry) inRepository() bool { return !filepath.IsAbs(filepath.FromSlash(e.path)) }

func (s *Scanner) walk(ctx context.Context, kind, root string, paths []string) (*Result, error) {
	tops, err := topEntries(root, paths)
	if err != nil {
		return nil, err
	}
	scope := Scope{Kind: kind}
	if scope.Resolved, err = resolvePatterns(root, s.options.Exclude); err != nil {
		return nil, err
	}
	for _, top := range tops {
		scope.Paths = append(scope.Paths, top.path)
	}
	slices.Sort(scope.Paths)
	j := s.start(ctx, scope)
	if s.options.Progress != nil {
		counting, stop := context.WithCancel(ctx)
		var counter sync.WaitGroup
		counter.Go(func() { j.progress.Total.Store(s.count(counting, scope, tops)) })
		defer counter.Wait()
		defer stop()
	}
	for _, top := range tops {
		j.visitTop(top, func(e *entry) { j.spawn(func() { j.scanFile(e) }) })
	}
	return j.finish()
}

// count walks the directories once more, for the progress display.
func (s *Scanner) count(ctx context.Context, scope Scope, tops []entry) (files int64) {
	j := s.silent().start(ctx, scope)
	defer j.workers.stop()
	for _, top := range tops {
		j.visitTop(top, func(*entry) { files++ })
	}
	return files
}

// topEntries resolves paths, and drops repetitions.
func topEntries(root string, paths []string) (tops []entry, err error) {
	if root != "" {
		if root, err = filepath.Abs(root); err != nil {
			return nil, err
		}
	}
	for _, p := range paths {
		file, err := filepath.Abs(p)
		if err != nil {
			return nil, err
		}
		tops = append(tops, entry{file: file, path: nameIn(root, file)})
	}
	slices.SortFunc(tops, func(a, b entry) int { return strings.Compare(a.file, b.file) })
	return slices.CompactFunc(tops, func(a, b entry) bool { return a.file == b.file }), nil
}

// nameIn converts an absolute path to the form of [Finding.Path].
func nameIn(root, file string) string {
	if relative, err := filepath.Rel(root, file); root != "" && err == nil && filepath.IsLocal(relative) {
		file = relative
	}
	return filepath.ToSlash(file)
}

func (j *job) visitTop(top entry, found func(*entry)) {
	var err error
	switch top.info, err = os.Stat(top.file); {
	case err != nil:
		j.fail(top.path, err)
	case isKernelDirectory(top.file):
		j.gap(top.path, "the files of the kernel are not scanned")
	case !top.info.IsDir() && !top.info.Mode().IsRegular():
		j.gap(top.path, "not a regular file or directory; pass a stream on standard input")
	case j.leavesOut(j.placeOf(&top)):
		if top.info.IsDir() && !j.userLeavesOut(top.path) {
			j.gap(top.path, "the default rules leave this directory out; scan it with --host")
		}
	case top.info.IsDir():
		j.visit(&top, found)
	default:
		found(&top)
	}
}

func (j *job) placeOf(e *entry) rules.Place {
	return rules.Place{Path: e.path, System: j.scope.Kind == KindHost}
}

func (j *job) visit(dir *entry, found func(*entry)) {
	if isDeliveryDirectory(dir.file, dir.info) {
		j.skip(dir.path, "delivered by Conclave")
		return
	}
	if dir.parent != nil && strings.HasPrefix(path.Base(dir.path), agentGeneration) && isLocked(dir.parent.info) {
		j.skip(dir.path, "delivered by Conclave")
		j.warn("%s has the files of a running agent, and was not scanned", dir.path)
		return
	}
	children, err := os.ReadDir(dir.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.fail(dir.path, err)
	}
	for _, child := range children {
		e := &entry{file: filepath.Join(dir.file, child.Name()), path: path.Join(dir.path, child.Name()), parent: dir}
		switch _, named := slices.BinarySearch(j.scope.Paths, e.path); {
		case j.ctx.Err() != nil:
			return
		case named: // it has its own turn
		case child.Type()&fs.ModeSymlink != 0:
			j.skip(e.path, "symbolic link")
		case !child.IsDir() && child.Type()&^fs.ModeIrregular != 0:
			j.skip(e.path, "special file")
		case child.Name() == ".git" && j.scope.Kind != KindHost || child.Name() == "objects" && path.Ext(dir.path) == ".git":
			j.skip(e.path, "Git data")
		case j.leavesOut(j.placeOf(e)):
		case child.IsDir():
			j.enter(e, found)
		default:
			found(e)
		}
	}
}

func (j *job) enter(dir *entry, found func(*entry)) {
	var err error
	switch dir.info, err = os.Lstat(dir.file); {
	case errors.Is(err, fs.ErrNotExist): // it was deleted during the scan
	case err != nil:
		j.fail(dir.path, err)
	case !dir.info.IsDir():
		j.gap(dir.path, "the directory was replaced during the scan")
	case sameFileSystem(dir.info, dir.parent.info):
		j.visit(dir, found)
	case isKernelDirectory(dir.file):
		j.skip(dir.path, "other file system")
		j.update(func(r *Result) { r.Scope.Excluded = append(r.Scope.Excluded, dir.path) })
	case j.scope.Kind == KindHost:
		j.gap(dir.path, "it is on another file system; name it as a path to scan it")
	default:
		j.visit(dir, found)
	}
}

func (j *job) scanFile(e *entry) {
	file, err := openFile(e.file, e.parent == nil)
	if err == nil {
		defer file.Close()
		e.info, err = file.Stat()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // it was deleted during the scan
	case err != nil:
		j.fail(e.path, err)
	case e.info.Mode().Type()&^fs.ModeIrregular != 0:
		j.skip(e.path, "special file")
	default:
		src := &source{Place: j.placeOf(e), fingerprints: e.inRepository()}
		if !e.inRepository() {
			src.access = sync.OnceValue(func() access { return accessOf(e.file, e.info) })
		}
		if t := e.info.ModTime(); j.scope.Kind == KindHost {
			src.modified = time.Unix(0, t.UnixNano()).UTC() // JSON cannot hold every year that a user can set
		}
		j.scan(src, file, e.info.Size())
	}
}

// access says who can read a file.
type access struct {
	owner, mode   string
	worldReadable bool
}
