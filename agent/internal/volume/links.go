package volume

import (
	"errors"
	"io/fs"
	"strings"
)

// tops returns the first segments of the names. Each is a link into ..data.
func tops(files map[string]File) map[string]bool {
	all := map[string]bool{}
	for name := range files {
		top, _, _ := strings.Cut(name, "/")
		all[top] = true
	}
	return all
}

func (v *Volume) isLink(name string) bool {
	target, err := v.root.Readlink(name)
	return err == nil && target == current+"/"+name
}

func (v *Volume) checkLinks(files map[string]File) error {
	for name := range tops(files) {
		if _, err := v.root.Lstat(name); err == nil && !v.isLink(name) {
			return v.foreign(name)
		}
	}
	return nil
}

// addLinks runs before the switch. A new link leads nowhere until then, so that its file appears
// together with the others.
func (v *Volume) addLinks(files map[string]File) error {
	for name := range tops(files) {
		if err := v.root.Symlink(current+"/"+name, name); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		v.changed()
	}
	return nil
}

// removeLinks removes the links that the files do not need.
func (v *Volume) removeLinks(files map[string]File) error {
	entries, err := fs.ReadDir(v.root.FS(), ".")
	if err != nil {
		return err
	}
	needed := tops(files)
	for _, entry := range entries {
		if name := entry.Name(); !needed[name] && v.isLink(name) {
			if err := v.remove(name); err != nil {
				return err
			}
			v.changed()
		}
	}
	return nil
}
