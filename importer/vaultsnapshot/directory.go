package vaultsnapshot

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/s2"
)

// loader is the state of one Load. It keeps the first error, so that the readers need no checks.
type loader struct {
	storage Storage
	now     time.Time
	paths   []string
	// rules has the rule that accounts for each path, or "".
	rules []Rule
	err   error
}

func (l *loader) fail(err error) {
	if l.err == nil {
		l.err = err
	}
}

// directory is the entries below a prefix.
type directory struct {
	*loader
	prefix string
}

func (d directory) sub(prefix string) directory { return directory{d.loader, d.prefix + prefix} }

// names yields the index and the rest of the path of each entry, at any depth.
func (d directory) names() iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for n, _ := slices.BinarySearch(d.paths, d.prefix); n < len(d.paths) && d.err == nil; n++ {
			if name, ok := strings.CutPrefix(d.paths[n], d.prefix); !ok || !yield(n, name) {
				return
			}
		}
	}
}

func (d directory) has(name string) bool {
	_, found := slices.BinarySearch(d.paths, d.prefix+name)
	return found
}

func (d directory) isEmpty() bool {
	for range d.names() {
		return false
	}
	return true
}

// account assigns a rule to entries that have none yet. A final * in a name matches any rest.
func (d directory) account(rule Rule, names ...string) {
	for _, name := range names {
		prefix, wildcard := strings.CutSuffix(name, "*")
		for n, rest := range d.sub(prefix).names() {
			if rest != "" && !wildcard {
				break
			}
			if d.rules[n] == "" {
				d.rules[n] = rule
			}
		}
	}
}

// mark sets the rule of one entry.
func (d directory) mark(rule Rule, name string) {
	if n, found := slices.BinarySearch(d.paths, d.prefix+name); found {
		d.rules[n] = rule
	}
}

// require fails the Load unless an entry is as expected.
func (d directory) require(name string, ok bool) {
	if !ok {
		d.fail(malformed(d.prefix + name))
	}
}

// raw returns an entry that must exist.
func (d directory) raw(name string) []byte {
	value, err := d.storage.Get(d.prefix + name)
	d.fail(err)
	d.require(name, value != nil)
	return value
}

// expanded returns an entry whose first byte can name a compression.
func (d directory) expanded(name string) []byte {
	value := d.raw(name)
	var r io.Reader
	var err error
	switch {
	case bytes.HasPrefix(value, []byte("G")):
		r, err = gzip.NewReader(bytes.NewReader(value[1:]))
	case bytes.HasPrefix(value, []byte("S")):
		r = s2.NewReader(bytes.NewReader(value[1:]), s2.ReaderAllocBlock(64<<10))
	default:
		return value
	}
	if err == nil {
		value, err = readLimited(r)
	}
	d.require(name, err == nil)
	return value
}

func (d directory) read(name string, into any) {
	d.require(name, json.Unmarshal(d.expanded(name), into) == nil)
}

// take is read for an entry that is imported.
func (d directory) take(name string, into any) {
	d.read(name, into)
	d.mark(Imported, name)
}

// takeAll takes each entry of a directory.
func takeAll[T any](d directory) map[string]*T {
	all := map[string]*T{}
	for _, name := range d.names() {
		all[name] = new(T)
		d.take(name, all[name])
	}
	return all
}

func (l *loader) expired(t time.Time) bool { return !t.IsZero() && !t.After(l.now) }
