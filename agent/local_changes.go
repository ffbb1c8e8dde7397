package agent

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/agent/internal/volume"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/editbox"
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
	Record string
	// Chosen is the access of localChanges, and Applied is what the directories left of it.
	Configured, Chosen, Applied volume.Access
	Size                        int64
	Digest                      [sha256.Size]byte
}

// maxGrowth bounds what an edit adds, because the file's owner can make it any size.
const maxGrowth = 1 << 20

// changeRecord is the content of Output.ChangeRecord.
type changeRecord struct {
	localChanges
	// Edits are encrypted. The keys are the extensions of their copies.
	Edits map[string][]byte
}

type localChanges struct {
	// Access applies for as long as the configuration has Configured.
	Configured, Access volume.Access
	// Narrowed is what the directories of the link last left of Access.
	Narrowed volume.Access
	// Edited says that the directory has an edit, in the file or in a copy.
	Edited   bool
	Quotings codec.Narrowing `json:",omitempty"`
}

// RecordedChanges is what an agent has stored in Output.ChangeRecord.
type RecordedChanges struct {
	// Owner, Group and Mode are the access that the file last had.
	Owner, Group string
	Mode         fs.FileMode
	// Edited reports whether the file or a copy of it had an edit.
	Edited bool
}

// ReadChangeRecord returns the changes of a file while no agent delivers it, as after a reboot.
func ReadChangeRecord(path string) (RecordedChanges, error) {
	var r changeRecord
	err := readJSON(path, &r)
	return RecordedChanges{r.Narrowed.Owner, r.Narrowed.Group, r.Narrowed.Mode, r.Edited}, err
}

// RecordedQuotings returns the quotings that an agent applies to the places of an adopted template,
// or nil if Output.ChangeRecord has none.
func RecordedQuotings(path, template string) []string {
	var r changeRecord
	if readJSON(path, &r) != nil {
		return nil
	}
	return r.Quotings.For(template)
}

// KeptEdits returns the copies that an agent has made of an edited file; see Output.ChangeRecord.
// The extension ".lost" stands for an edit that could not be kept.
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
		var record changeRecord
		if err := readJSON(o.ChangeRecord, &record); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot read %s: %w; remove it to use the configured permissions", o.ChangeRecord, err)
		}
		o.recorded = record.localChanges
		if o.local = o.recorded; o.local.Configured != o.access {
			o.local.Configured, o.local.Access, o.local.Narrowed = o.access, o.access, o.access
		}
		if _, exists := d.written[o.Name]; !exists && o.local.Edited {
			d.log("an edit of %s is no longer in effect, as after a reboot; see %s* in %s", o.Name, editPrefix, d.config.Directory)
			if len(record.Edits) == 0 {
				record.Edits = map[string][]byte{".lost": nil}
			}
			for extension, text := range record.Edits {
				if err := d.volume.Keep(editPrefix+o.Name+extension, string(text)); err != nil {
					return err
				}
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

// edit is an edited file, with the extension for its copy.
type edit struct {
	extension string
	text      []byte
}

// narrow lets no reader return while the link's directory is missing, as during a deployment.
func (o *output) narrow() {
	a, err := volume.Narrow(o.local.Access, filepath.Dir(o.Link))
	if err != nil {
		a = o.local.Narrowed
		a.Mode &= o.local.Access.Mode
	}
	o.local.Narrowed = a
}

func (d *daemon) readersChanged() (changed bool) {
	for _, o := range d.outputs {
		if o.ChangeRecord == "" {
			continue
		}
		if _, err := d.inspect(o); err == nil && o.applied != o.local.Narrowed {
			d.log("%s gets owner %s, group %s and mode %04o, because of the directories of %s", o.Name, o.local.Narrowed.Owner, o.local.Narrowed.Group, o.local.Narrowed.Mode, o.Link)
			changed = true
		}
	}
	return changed
}

// inspect updates o.local, and returns the file if it has an edit.
func (d *daemon) inspect(o *output) (*edit, error) {
	defer o.narrow()
	var b baseline
	name := filepath.Join(d.config.Directory, o.Name)
	info, err := os.Stat(name)
	if err == nil {
		err = readJSON(filepath.Join(d.config.Directory, baselinePrefix+o.Name), &b)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if b.Record == o.ChangeRecord && b.Configured == o.access {
		now, a := volume.AccessOf(info), b.Chosen
		now.Mode &= o.access.Mode
		if now.Owner != b.Applied.Owner {
			a.Owner = now.Owner
		}
		if now.Group != b.Applied.Group {
			a.Group = now.Group
		}
		if now.Mode != b.Applied.Mode {
			a.Mode = now.Mode
		}
		o.local.Access, o.local.Narrowed, o.applied = a, now, now
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, b.Size+maxGrowth))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	var e *edit
	if int64(len(text)) == b.Size+maxGrowth {
		e = &edit{extension: ".lost"}
	} else if sha256.Sum256(text) != b.Digest {
		e = &edit{"." + rand.Text()[:8], text}
	}
	if e != nil && !o.local.Edited {
		d.log("%s was edited: change its template, because the next write replaces the edit", name)
	}
	o.local.Edited = e != nil || KeptEdits(d.config.Directory, o.Name) != nil
	return e, nil
}

func (d *daemon) recordLocalChanges() (problems []error) {
	for _, o := range d.outputs {
		if o.ChangeRecord == "" {
			continue
		}
		if err := d.recordChanges(o); err != nil {
			problems = append(problems, fmt.Errorf("failed to record the local changes of %s: %w", o.Name, err))
		}
	}
	return problems
}

func (d *daemon) recordChanges(o *output) error {
	e, err := d.inspect(o)
	if err != nil {
		return err
	}
	edits, digests := map[string][]byte{}, map[string][sha256.Size]byte{}
	if o.ChangeRecipient != "" {
		for _, name := range KeptEdits(d.config.Directory, o.Name) {
			text, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			edits[filepath.Ext(name)], digests[name] = text, sha256.Sum256(text)
		}
		if e != nil {
			edits[e.extension], digests[""] = e.text, sha256.Sum256(e.text)
		}
	}
	if o.local == o.recorded && maps.Equal(digests, o.recordedEdits) {
		return nil
	}
	for extension, text := range edits {
		if edits[extension], err = editbox.Encrypt(o.ChangeRecipient, text); err != nil {
			return err
		}
	}
	text, _ := json.Marshal(changeRecord{o.local, edits})
	if err = private.Replace(o.ChangeRecord, text); err == nil {
		o.recorded, o.recordedEdits = o.local, digests
	}
	return err
}

// withLocalChanges returns the files to publish, after it has copied the edits that they replace.
func (d *daemon) withLocalChanges(files map[string]volume.File) (map[string]volume.File, error) {
	files = maps.Clone(files)
	for _, o := range d.outputs {
		file, planned := files[o.Name]
		if o.ChangeRecord == "" || !planned {
			continue
		}
		e, err := d.inspect(o)
		if e != nil && string(e.text) != file.Content {
			err = d.keepEdit(o, e)
		}
		if err = errors.Join(err, d.volume.Allow(o.local.Narrowed, volume.Private)); err != nil {
			return nil, err
		}
		text, _ := json.Marshal(baseline{o.ChangeRecord, o.access, o.local.Access, o.local.Narrowed, int64(len(file.Content)), sha256.Sum256([]byte(file.Content))})
		files[baselinePrefix+o.Name] = volume.File{Content: string(text), Access: volume.Private}
		files[o.Name] = volume.File{Content: file.Content, Access: o.local.Narrowed}
	}
	return files, nil
}

func (d *daemon) keepEdit(o *output, e *edit) error {
	for _, name := range KeptEdits(d.config.Directory, o.Name) { // a failed write is repeated
		if kept, err := os.ReadFile(name); err == nil && bytes.Equal(kept, e.text) {
			return nil
		}
	}
	name := editPrefix + o.Name + e.extension
	if err := d.volume.Keep(name, string(e.text)); err != nil {
		return err
	}
	d.log("kept the edit of %s in %s", o.Name, filepath.Join(d.config.Directory, name))
	return nil
}
