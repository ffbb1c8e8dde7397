package agent

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/agent/internal/volume"
	"github.com/conclave-secrets/conclave/internal/private"
)

// These begin the names of private files in the directory.
const (
	baselinePrefix = "..written-"
	editPrefix     = "..edited-"
)

// baseline describes a file as it was written. It is published with the file, so that both agree
// after a kill, and no digest reaches a disk.
type baseline struct {
	Record     string
	Configured volume.Access
	Size       int64
	Digest     [sha256.Size]byte
}

// localChanges is the content of Output.ChangeRecord.
type localChanges struct {
	// Access applies for as long as the configuration has Configured.
	Configured, Access volume.Access
	// Edited says that the directory has an edit, in the file or in a copy.
	Edited bool
}

// KeptEdits returns the copies that an agent has made of an edited file; see Output.ChangeRecord.
// The extension ".lost" stands for an edit that was lost with the directory.
func KeptEdits(directory, name string) (paths []string) {
	entries, _ := os.ReadDir(directory)
	for _, e := range entries {
		if strings.TrimSuffix(e.Name(), filepath.Ext(e.Name())) == editPrefix+name {
			paths = append(paths, filepath.Join(directory, e.Name()))
		}
	}
	return paths
}

func (d *daemon) loadLocalChanges() error {
	maps.DeleteFunc(d.written, func(name, _ string) bool { return strings.HasPrefix(name, baselinePrefix) })
	for _, o := range d.outputs {
		if o.ChangeRecord == "" {
			continue
		}
		if err := readJSON(o.ChangeRecord, &o.recorded); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot read %s: %w; remove it to use the configured permissions", o.ChangeRecord, err)
		}
		if o.local = o.recorded; o.local.Configured != o.access {
			o.local.Configured, o.local.Access = o.access, o.access
		}
		if _, exists := d.written[o.Name]; !exists && o.local.Edited && KeptEdits(d.config.Directory, o.Name) == nil {
			d.log("an edit of %s was lost with the directory, as in a reboot", o.Name)
			if err := d.volume.Keep(editPrefix+o.Name+".lost", ""); err != nil {
				return err
			}
		}
	}
	return nil
}

func readJSON(name string, to any) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, to)
}

// inspect updates o.local, and reports whether the file itself has an edit.
func (d *daemon) inspect(o *output) (edited bool, err error) {
	var b baseline
	name := filepath.Join(d.config.Directory, o.Name)
	info, err := os.Stat(name)
	if err == nil {
		err = readJSON(filepath.Join(d.config.Directory, baselinePrefix+o.Name), &b)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if b.Record == o.ChangeRecord && b.Configured == o.access {
		o.local.Access = volume.AccessOf(info)
		o.local.Access.Mode &= o.access.Mode
	}
	if edited = info.Size() != b.Size; !edited {
		text, err := os.ReadFile(name)
		if err != nil {
			return false, err
		}
		edited = sha256.Sum256(text) != b.Digest
	}
	if edited && !o.local.Edited {
		d.log("%s was edited: change its template, because the next write replaces the edit", name)
	}
	o.local.Edited = edited || KeptEdits(d.config.Directory, o.Name) != nil
	return edited, nil
}

func (d *daemon) recordLocalChanges() (problems []error) {
	for _, o := range d.outputs {
		if o.ChangeRecord == "" {
			continue
		}
		_, err := d.inspect(o)
		if err == nil && o.local != o.recorded {
			text, _ := json.Marshal(o.local)
			if err = private.Replace(o.ChangeRecord, text); err == nil {
				o.recorded = o.local
			}
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("failed to record the local changes of %s: %w", o.Name, err))
		}
	}
	return problems
}

// withLocalChanges returns the files to publish, after it has copied the edits that they replace.
func (d *daemon) withLocalChanges(files map[string]volume.File) (map[string]volume.File, error) {
	files = maps.Clone(files)
	for _, o := range d.outputs {
		file, planned := files[o.Name]
		if o.ChangeRecord == "" || !planned {
			continue
		}
		edited, err := d.inspect(o)
		if edited {
			err = d.keepEdit(o, file.Content)
		}
		if err = errors.Join(err, d.volume.Allow(o.local.Access, volume.Private)); err != nil {
			return nil, err
		}
		text, _ := json.Marshal(baseline{o.ChangeRecord, o.access, int64(len(file.Content)), sha256.Sum256([]byte(file.Content))})
		files[baselinePrefix+o.Name] = volume.File{Content: string(text), Access: volume.Private}
		files[o.Name] = volume.File{Content: file.Content, Access: o.local.Access}
	}
	return files, nil
}

func (d *daemon) keepEdit(o *output, next string) error {
	text, err := os.ReadFile(filepath.Join(d.config.Directory, o.Name))
	if err != nil || string(text) == next {
		return err
	}
	for _, name := range KeptEdits(d.config.Directory, o.Name) { // a failed write is repeated
		if kept, err := os.ReadFile(name); err == nil && string(kept) == string(text) {
			return nil
		}
	}
	name := editPrefix + o.Name + "." + rand.Text()[:8]
	if err := d.volume.Keep(name, string(text)); err != nil {
		return err
	}
	d.log("kept the edit of %s in %s", o.Name, filepath.Join(d.config.Directory, name))
	return nil
}
