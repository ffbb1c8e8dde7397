package main

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// maxPlanted bounds the time of the search. The canary is planted first, and is in every value.
const maxPlanted = 24

// plant notes a secret that no file may contain.
func (w *world) plant(secret string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.planted) < maxPlanted {
		w.planted = append(w.planted, secret)
	}
}

// checkPlaintext is G6, for all disks and logs.
func (w *world) checkPlaintext() {
	roots := mustHave(filepath.Glob(filepath.Join(w.dir, "*.log")))
	for _, c := range w.clusters {
		roots = append(roots, c.disks()...)
	}
	for _, root := range roots {
		must(filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				w.checkContent(path, mustHave(os.ReadFile(path)))
			}
			return err
		}))
	}
}

func (w *world) checkContent(name string, content []byte) {
	w.mu.Lock()
	planted := slices.Clone(w.planted)
	w.mu.Unlock()
	found := slices.IndexFunc(planted, func(secret string) bool { return bytes.Contains(content, []byte(secret)) })
	w.check("G6", found < 0, "%s contains planted secret number %d", name, found)
}
