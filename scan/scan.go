// Package scan finds plaintext secrets in files, Git history, container images and archives.
//
// It evaluates the rules of gitleaks with an engine of its own, and parses the files that hold
// credentials on servers. It needs no cluster, and never tests a credential. A [Result] lists what
// could not be read, so that a caller can tell a clean source from an incomplete scan.
package scan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/time/rate"

	"github.com/conclave-secrets/conclave/scan/internal/credfile"
	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// The default limits of nesting.
const (
	DefaultDecodeDepth  = 5
	DefaultArchiveDepth = 8
)

// maxFindings bounds the memory of a scan.
const maxFindings = 100_000

// Config holds the rules of a configuration file of gitleaks or Infisical.
type Config struct{ file *rules.File }

// LoadConfig reads a configuration file and the files that it extends. They extend the default
// rules, unless one sets useDefault to false. It rejects unknown keys.
func LoadConfig(path string) (*Config, error) {
	file, err := rules.Load(path)
	return &Config{file}, err
}

// Options configure a Scanner. The zero value selects the defaults.
type Options struct {
	// Config replaces the default rules.
	Config *Config
	// Ignore hides findings.
	Ignore *Ignore
	// Known are values to search for in addition.
	Known []Known
	// Exclude has patterns of paths to leave out; see [Scope.Excludes].
	Exclude []string
	// RulesOnly turns off Conclave's own detectors.
	RulesOnly bool
	// Deployed reports weak passwords such as "postgres", and disregards allow comments.
	// [Scanner.Host] always does.
	Deployed bool
	// DecodeDepth and ArchiveDepth limit the layers of encoding and of archives. Zero selects the
	// default, and a negative number turns the feature off.
	DecodeDepth, ArchiveDepth int
	// BytesPerSecond limits the rate of reading, unless it is zero.
	BytesPerSecond int64
	// Progress is updated during a scan.
	Progress *Progress
	// OnSkip is called, by one goroutine at a time, for each path that [Result.Skipped] counts.
	OnSkip func(path, reason string)
}

// Progress counts the files, Git objects or image layers of a scan. Total is zero while it is
// unknown.
type Progress struct{ Done, Total, Bytes atomic.Int64 }

// Scanner scans sources with one set of rules, on all cores. It is safe for concurrent use.
type Scanner struct {
	options  Options
	rules    *rules.Set
	known    *knownSet
	limiter  *rate.Limiter
	warnings []string
	// dpkgDirectory has the database of installed packages.
	dpkgDirectory string
	// largeZip lets one goroutine at a time hold a large nested zip file in memory.
	largeZip sync.Mutex
}

// New checks the options and compiles the rules.
func New(o Options) (s *Scanner, err error) {
	o.DecodeDepth, o.ArchiveDepth = cmp.Or(o.DecodeDepth, DefaultDecodeDepth), cmp.Or(o.ArchiveDepth, DefaultArchiveDepth)
	if o.Exclude, err = checkPatterns(o.Exclude); err != nil {
		return nil, err
	}
	if o.Config == nil {
		o.Config = new(Config)
		if o.Config.file, err = rules.Default(); err != nil {
			return nil, err
		}
	}
	var detectors []rules.Detector
	if !o.RulesOnly {
		detectors = credfile.Detectors()
	}
	s = &Scanner{options: o, dpkgDirectory: "/var/lib/dpkg"}
	if s.rules, err = rules.Compile(o.Config.file, detectors); err != nil {
		return nil, fmt.Errorf("invalid configuration: %w", err)
	}
	s.known, s.warnings = newKnownSet(o.Known)
	s.warnings = append(s.warnings, s.rules.Warnings...)
	if o.BytesPerSecond > 0 {
		s.limiter = rate.NewLimiter(rate.Limit(o.BytesPerSecond), readSize)
	}
	return s, nil
}

// silent returns a scanner for auxiliary work, which the caller does not observe.
func (s *Scanner) silent() *Scanner {
	o := s.options
	o.Progress, o.OnSkip = nil, nil
	return &Scanner{options: o, rules: s.rules, known: s.known, limiter: s.limiter}
}

// job is one scan.
type job struct {
	*Scanner
	ctx      context.Context
	workers  *pool
	progress *Progress
	scope    Scope
	files    atomic.Int64
	bytes    atomic.Int64

	mu     sync.Mutex
	result Result
	// firsts has the index of each distinct finding of a Git scan.
	firsts map[identity]int
	full   bool
	// unmatched are the patterns that have excluded nothing yet.
	unmatched []string
}

func (s *Scanner) start(ctx context.Context, scope Scope) *job {
	scope.Excluded, scope.Baseline = slices.Clone(s.options.Exclude), s.options.Ignore != nil && s.options.Ignore.baseline
	j := &job{Scanner: s, ctx: ctx, scope: scope, unmatched: slices.Clone(scope.Excluded), progress: cmp.Or(s.options.Progress, new(Progress))}
	j.result = Result{Scope: scope, Warnings: slices.Clone(s.warnings), Skipped: map[string]int{}, Suppressed: map[string]int{}}
	j.workers = newPool()
	return j
}

// spawn runs f on the next free worker. A worker must not call it.
func (j *job) spawn(f func()) {
	j.workers.run(func() {
		if j.ctx.Err() == nil {
			f()
		}
		j.progress.Done.Add(1)
	})
}

func (j *job) update(f func(r *Result)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f(&j.result)
}

// identity is what stays the same while a secret remains in a file.
type identity struct{ path, rule, known, value string }

func (f *Finding) identity() identity { return identity{f.Path, f.Rule, f.Known, f.Value.expose()} }

// record adds a finding. In Git, it keeps only the earliest of each identity.
func (j *job) record(f Finding) {
	j.update(func(r *Result) {
		switch i, repeated := j.firsts[f.identity()]; {
		case repeated:
			f.Accounts = withAccounts(r.Findings[i].Accounts, f.Accounts...)
			r.Findings[i].Accounts = f.Accounts
			if compareFindings(f, r.Findings[i]) < 0 {
				r.Findings[i] = f
			}
		case len(r.Findings) < maxFindings:
			if j.firsts != nil {
				j.firsts[f.identity()] = len(r.Findings)
			}
			r.Findings = append(r.Findings, f)
		case !j.full:
			j.full = true
			r.Gaps = append(r.Gaps, Gap{f.Path, fmt.Sprintf("the scan has reached its limit of %d findings; scan fewer paths at a time", maxFindings)})
		}
	})
}

func (j *job) gap(path, reason string) {
	j.update(func(r *Result) { r.Gaps = append(r.Gaps, Gap{path, reason}) })
}

func (j *job) warn(format string, args ...any) {
	j.update(func(r *Result) { r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...)) })
}

func (j *job) skip(path, reason string) {
	j.update(func(r *Result) {
		if r.Skipped[reason]++; j.options.OnSkip != nil {
			j.options.OnSkip(path, reason)
		}
	})
}

// finish waits for the workers, and applies the ignore entries.
func (j *job) finish() (*Result, error) {
	j.workers.stop()
	if err := j.ctx.Err(); err != nil {
		return nil, err
	}
	j.warnOfUnmatched()
	r := &j.result
	r.Files, r.Bytes = j.files.Load(), j.bytes.Load()
	all := len(r.Findings)
	r.Findings = slices.DeleteFunc(r.Findings, func(f Finding) bool { return f.commitAllowed || j.options.Ignore.hides(&f) })
	r.Ignored = all - len(r.Findings)
	if j.scope.Kind == KindHost {
		markPackageFiles(r.Findings, j.dpkgDirectory)
	}
	slices.SortFunc(r.Findings, compareFindings)
	// The platforms of an image can have the same configuration.
	r.Findings = slices.CompactFunc(r.Findings, func(a, b Finding) bool { return compareFindings(a, b) == 0 && a.identity() == b.identity() })
	slices.SortFunc(r.Gaps, func(a, b Gap) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Reason, b.Reason)) })
	r.Gaps = slices.Compact(r.Gaps)
	if r.Findings == nil {
		r.Findings = []Finding{}
	}
	return r, nil
}
