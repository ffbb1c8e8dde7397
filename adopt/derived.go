//go:build linux

package adopt

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const derivedAdvice = "use Postfix's texthash: and delete the copy, or run postmap in --reload"

// derivedCopies returns the lookup tables that a program such as postmap has built from a file.
func derivedCopies(name string) (all []string) {
	for _, suffix := range []string{".db", ".lmdb", ".cdb"} {
		if exists(name + suffix) {
			all = append(all, name+suffix)
		}
	}
	return all
}

// stateFiles returns the files into which a program may compile /etc/NAME, as Exim does. The limits
// keep a database or a mail spool from being read.
func (p *Plan) stateFiles() (all []string) {
	root := p.host.packages().root
	for _, given := range p.Paths {
		below, inEtc := strings.CutPrefix(given, root+"/etc/")
		program, _, _ := strings.Cut(below, "/")
		for _, dir := range []string{"/var/lib/", "/var/cache/"} {
			names, _ := filepath.Glob(root + dir + program + "/*")
			for _, name := range names[:min(len(names), 100)] {
				blocks := slices.ContainsFunc(p.host.journal.Skipped, func(s skipped) bool { return s.Path == name && len(s.Holds) > 0 })
				if s, err := os.Lstat(name); inEtc && !blocks && err == nil && s.Mode().IsRegular() && s.Size() <= 8<<20 {
					all = append(all, name)
				}
			}
		}
	}
	return union(all)
}

// checkDerivedCopy fails if a file has just changed, and its lookup table was not rebuilt.
func checkDerivedCopy(name string) error {
	for _, table := range derivedCopies(name) {
		source, err := os.Stat(name)
		if err != nil {
			return err
		}
		if built, err := os.Stat(table); err != nil || built.ModTime().Before(source.ModTime()) {
			return fmt.Errorf("%s still has the previous values; %s", table, derivedAdvice)
		}
	}
	return nil
}

func (r *Report) listDerivedCopies(f *file) {
	for _, table := range derivedCopies(f.Path) {
		r.remains("%s is a plaintext copy of %s, and keeps its values until it is rebuilt; %s.", table, f.Path, derivedAdvice)
	}
}
