package volume

import (
	"maps"
	"path"
	"slices"
)

// Links do not work in two places. Windows needs a privilege to create them. Linux does not let one
// user follow the link of another in a sticky directory that all can write to, such as the root of
// a memory emptyDir (fs.protected_symlinks). There, each visible file is a copy of the one in
// ..data.

func (v *Volume) checkCopies(files map[string]File) error {
	for name := range files {
		if _, err := v.root.Lstat(name); err == nil && !v.known[name] && !v.holdsKnown(name) {
			return v.foreign(name)
		}
	}
	return nil
}

// holdsKnown reports whether a name is a directory of this package's files.
func (v *Volume) holdsKnown(dir string) bool {
	return slices.ContainsFunc(v.filesIn(dir), func(name string) bool { return v.known[path.Join(dir, name)] })
}

// replaceCopies takes several renames, and the process can be killed between them. It therefore
// removes all outdated files but one, and replaces that one first. The files that exist at any
// moment are of one generation, and a file that changes alone is never missing.
func (v *Volume) replaceCopies(files map[string]File) error {
	write := map[string]File{}
	var outdated []string
	for name, file := range files {
		v.known[name] = true
		text, err := v.root.ReadFile(name)
		same := err == nil && string(text) == file.Content
		if !same || !v.published { // the access may have changed since the last process
			write[name] = file
		}
		if info, err := v.root.Lstat(name); err == nil && info.Mode().IsRegular() && !same {
			outdated = append(outdated, name)
		}
	}
	staged, err := v.writeGeneration(write)
	if err != nil {
		return err
	}
	defer func() { _ = v.root.RemoveAll(staged) }()
	for name := range v.known {
		if _, needed := files[name]; !needed {
			if err := v.removeCopy(name); err != nil {
				return err
			}
		}
	}
	order := slices.Sorted(maps.Keys(write))
	if len(outdated) > 0 {
		for _, name := range outdated[1:] {
			if err := v.remove(name); err != nil {
				return err
			}
			v.changed()
		}
		first := slices.Index(order, outdated[0])
		order[0], order[first] = order[first], order[0]
	}
	for _, name := range order {
		if err := v.makeParents(name); err != nil {
			return err
		}
		if err := v.root.Rename(path.Join(staged, name), name); err != nil {
			return err
		}
		v.changed()
	}
	return nil
}

// removeCopy removes a file, and the directories that are empty then.
func (v *Volume) removeCopy(name string) error {
	if info, err := v.root.Lstat(name); err == nil && !info.IsDir() {
		if err := v.remove(name); err != nil {
			return err
		}
	}
	delete(v.known, name)
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if info, err := v.root.Lstat(dir); err != nil || !info.IsDir() || v.root.Remove(dir) != nil {
			break
		}
	}
	v.changed()
	return nil
}
