package scan

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// The paths of findings that are in no file.
const (
	pathCommitMessage = "(commit message)"
	pathTagMessage    = "(tag message)"
	pathRepository    = "(repository)"
)

// version is the content of a path in a commit or in the index, or a message.
type version struct {
	object, path, commit string
	// replaces has the objects that the parents of the commit have at the path.
	replaces []string
}

func (v version) isMessage() bool { return v.path == pathCommitMessage || v.path == pathTagMessage }

// Git scans the history of the repository that contains dir: each version of each file, and the
// messages of commits and tags. It needs the git program.
//
// revisions is a range such as "main..HEAD", or empty for all branches, tags and other references.
// A secret is reported once per path, with the commit that added it.
func (s *Scanner) Git(ctx context.Context, dir, revisions string) (*Result, error) {
	j, repo := s.start(ctx, Scope{Kind: KindGit, Paths: []string{"."}, Range: revisions}), repository{ctx, dir}
	versions, err := j.history(repo, revisions)
	if err != nil {
		j.gap(pathRepository, err.Error())
	}
	return j.scanVersions(repo, versions)
}

// Staged scans the index of the repository that contains dir, and reports the secrets that the next
// commit would add.
func (s *Scanner) Staged(ctx context.Context, dir string) (*Result, error) {
	j, repo := s.start(ctx, Scope{Kind: KindStaged, Paths: []string{"."}}), repository{ctx, dir}
	versions, err := j.staged(repo)
	if err != nil {
		j.gap(pathRepository, err.Error())
	}
	return j.scanVersions(repo, versions)
}

func (j *job) history(repo repository, revisions string) ([]version, error) {
	shallow, err := repo.output(nil, "rev-parse", "--is-shallow-repository")
	if err != nil {
		return nil, err
	}
	j.result.Scope.Shallow = strings.TrimSpace(shallow) == "true"
	selection := []string{"--all"}
	if revisions != "" {
		selection = append([]string{"--end-of-options"}, strings.Fields(revisions)...)
	}
	commits, err := repo.output(nil, slices.Concat([]string{"rev-list", "--reverse", "--topo-order"}, selection, []string{"--"})...)
	if err != nil {
		return nil, err
	}
	if commits == "" && revisions != "" {
		return nil, fmt.Errorf("the range %q has no commits; the older commit comes first, as in main..HEAD", revisions)
	}
	if j.result.Scope.Shallow {
		if err := j.checkParents(repo, selection); err != nil {
			return nil, err
		}
	}
	var versions []version
	// -c lists what a merge has that none of its parents has.
	err = repo.stream(strings.NewReader(commits), func(r io.Reader) (err error) {
		versions, err = j.changes(r)
		return err
	}, "diff-tree", "--stdin", "--always", "--root", "-r", "-c", "--raw", "-z", "--no-abbrev", "--no-renames")
	if err != nil || revisions != "" {
		return versions, err
	}
	tags, err := repo.output(nil, "for-each-ref", "--format=%(objecttype) %(objectname)", "refs/tags")
	for line := range strings.Lines(tags) {
		if object, ok := strings.CutPrefix(strings.TrimSpace(line), "tag "); ok {
			versions = append(versions, version{object: object, path: pathTagMessage, commit: object})
		}
	}
	return versions, err
}

// checkParents records a gap if a shallow clone lacks the parent of a selected commit. Git treats
// such a commit as a root, but the raw format still names its parents.
func (j *job) checkParents(repo repository, selection []string) error {
	roots, err := repo.output(nil, slices.Concat([]string{"rev-list", "--max-parents=0", "--format=raw"}, selection, []string{"--"})...)
	if strings.Contains(roots, "\nparent ") {
		j.gap(pathRepository, "the clone is shallow, and lacks older commits; run `git fetch --unshallow`")
	}
	return err
}

func (j *job) staged(repo repository) ([]version, error) {
	against := func(base string) (versions []version, err error) {
		err = repo.stream(nil, func(r io.Reader) (err error) {
			versions, err = j.changes(r)
			return err
		}, "diff-index", "--cached", "--raw", "-z", "--no-abbrev", "--find-renames", "--ita-invisible-in-index", base, "--")
		return versions, err
	}
	// --revs-only drops the names that do not exist.
	heads, err := repo.output(nil, "rev-parse", "--revs-only", "HEAD", "MERGE_HEAD")
	if err == nil && heads == "" {
		heads, err = repo.output(nil, "hash-object", "-t", "tree", "--stdin") // the empty tree, before the first commit
	}
	if err != nil {
		return nil, err
	}
	head, merged, _ := strings.Cut(strings.TrimSpace(heads), "\n")
	versions, err := against(head)
	if err != nil || merged == "" {
		return versions, err
	}
	others, err := against(merged)
	theirs := map[string][]string{}
	for _, v := range others {
		theirs[v.path] = v.replaces
	}
	var added []version
	for _, v := range versions {
		if replaces, differs := theirs[v.path]; differs {
			v.replaces = append(v.replaces, replaces...)
			added = append(added, v)
		}
	}
	return added, err
}

// changes returns each version that a raw diff introduces, once.
func (j *job) changes(diff io.Reader) (versions []version, err error) {
	seen := map[[2]string]bool{}
	err = parseRawDiff(diff, func(v version, mode string) {
		key := [2]string{v.object, v.path}
		if seen[key] {
			return
		}
		switch seen[key] = true; {
		case v.isMessage():
			versions = append(versions, v)
		case mode == "160000":
			j.skip(v.path, "submodule")
		case mode == "120000":
			j.skip(v.path, "symbolic link")
		case !isNoObject(v.object) && !j.leavesOut(rules.Place{Path: v.path}):
			versions = append(versions, v)
		}
	})
	return versions, err
}

func isNoObject(id string) bool { return strings.Trim(id, "0") == "" }

// parseRawDiff reads the output of git diff-tree --raw -z, in which a NUL ends each field:
//
//	COMMIT  :OLDMODE NEWMODE OLDID NEWID STATUS  PATH  ...
//
// A merge has one colon, old mode and old ID for each parent.
func parseRawDiff(diff io.Reader, found func(v version, mode string)) error {
	in, commit := bufio.NewReader(diff), ""
	for {
		record, err := in.ReadString(0)
		if err == io.EOF && record == "" {
			return nil
		}
		if err != nil {
			return err
		}
		if record = strings.Trim(record, "\x00\n"); !strings.HasPrefix(record, ":") {
			commit = record
			found(version{object: commit, path: pathCommitMessage, commit: commit}, "")
			continue
		}
		fields := strings.Fields(strings.TrimLeft(record, ":"))
		parents := strings.Count(record, ":")
		path, err := in.ReadString(0)
		if err == nil && len(fields) == 5 && fields[4][0] == 'R' { // the new path follows the old one
			if path, err = in.ReadString(0); err == nil && fields[2] == fields[3] {
				continue
			}
		}
		if err != nil || len(fields) != 2*parents+3 {
			return errors.New("git printed a diff in an unknown format")
		}
		replaces := slices.DeleteFunc(fields[parents+1:2*parents+1], isNoObject)
		found(version{fields[2*parents+1], strings.TrimSuffix(path, "\x00"), commit, replaces}, fields[parents])
	}
}

// scanVersions reports each secret of a path with the first version that has it, unless a version
// from before the scanned ones has it too.
func (j *job) scanVersions(repo repository, versions []version) (*Result, error) {
	j.progress.Total.Store(int64(len(versions)))
	j.readVersions(repo, versions)
	leaky, scanned := map[string]bool{}, map[[2]string]bool{}
	for _, f := range j.result.Findings {
		leaky[versions[f.order].path] = true
	}
	versions = slices.DeleteFunc(versions, func(v version) bool { return !leaky[v.path] })
	for _, v := range versions {
		scanned[[2]string{v.object, v.path}] = true
	}
	var older []version
	for _, v := range versions {
		for _, object := range v.replaces {
			if key := [2]string{object, v.path}; !scanned[key] {
				scanned[key], older = true, append(older, version{object: object, path: v.path})
			}
		}
	}
	// If an older version cannot be read, its secrets count as new. That is no gap.
	before := j.silent().start(j.ctx, j.scope)
	before.readVersions(repo, older)
	before.workers.stop()

	j.result.Findings = slices.DeleteFunc(j.result.Findings, func(f Finding) bool {
		_, old := before.firsts[f.identity()]
		return old
	})
	return j.finish()
}

func (j *job) readVersions(repo repository, versions []version) {
	j.firsts = map[identity]int{}
	idle := make(chan *objectReader, runtime.GOMAXPROCS(0))
	for i, v := range versions {
		j.spawn(func() {
			var objects *objectReader
			select {
			case objects = <-idle:
			default:
				objects = &objectReader{repo: repo}
			}
			if err := objects.read(v.object, func(r io.Reader, size int64) { j.scanVersion(v, i, r, size) }); err != nil {
				j.gap(v.path, err.Error())
			}
			idle <- objects
		})
	}
	j.workers.wait()
	close(idle)
	for objects := range idle {
		objects.close()
	}
}

func (j *job) scanVersion(v version, order int, r io.Reader, size int64) {
	src := &source{Place: rules.Place{Path: v.path, Commit: v.commit}, order: order, fingerprints: true}
	if size < 1024 || v.isMessage() {
		content, err := io.ReadAll(io.LimitReader(r, chunkSize))
		switch {
		case err != nil:
			j.fail(v.path, err)
			return
		case v.isMessage():
			_, content, _ = bytes.Cut(content, []byte("\n\n"))
			src.format = "message.md"
		case hasPrefix(content, "version https://git-lfs.github.com/spec/"):
			j.gap(v.path, "the content is in Git LFS; scan the file in a checkout, and add its path to an allowlist")
			return
		}
		r = io.MultiReader(bytes.NewReader(content), r)
	}
	j.scan(src, r, size)
}
