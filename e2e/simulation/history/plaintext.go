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
	if len(w.planted) < maxPlanted {
		w.planted = append(w.planted, secret)
	}
}

// reserveFile is a large hole.
const reserveFile = "reserve"

// checkPlaintext is G6, for all disks and logs.
func (w *world) checkPlaintext() {
	roots := mustHave(filepath.Glob("*.log"))
	for _, c := range w.clusters {
		for _, d := range c.disks() {
			roots = append(roots, d.Dir)
		}
	}
	for _, root := range roots {
		must(filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() && entry.Name() != reserveFile {
				w.checkContent(path, mustHave(os.ReadFile(path)))
			}
			return err
		}))
	}
}

func (w *world) checkContent(name string, content []byte) {
	found := slices.IndexFunc(w.planted, func(secret string) bool { return bytes.Contains(content, []byte(secret)) })
	w.check("G6", found < 0, "%s contains planted secret number %d", name, found)
}
