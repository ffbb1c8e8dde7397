package kv

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// edit is a secret on its way to its next state. A handler first finds all that is wrong, and only
// then buffers changes.
type edit struct {
	call *engine.Call
	secret
	index engine.Index
	// versions are in order; the last one is the newest.
	versions []version
	config   *conclavev1.KvConfig
	isNew    bool
	// checked says that the newest value is known to be a valid object.
	checked bool
	// maker is that of the version that is added. Made is when its value was, if that was earlier.
	maker maker
	made  int64
	// nextReferences replace those that the next version would inherit.
	nextReferences *[]byte
	// log is nil before loadLog.
	log changeLog
	// warning is about a label.
	warning string
	// writesPreview allows a new version of a preview.
	writesPreview bool
}

// open reads the secret that the call names.
func open(call *engine.Call) (*edit, error) {
	e := &edit{call: call}
	index, err := load(call, &e.secret)
	if err != nil {
		return nil, err
	}
	e.index = *index
	e.versions, err = e.secret.versions(index.Version)
	return e, err
}

// begin opens a secret in order to change it.
func begin(call *engine.Call) (*edit, error) {
	e, err := open(call)
	if err == nil {
		e.config, err = configOf(call.Tx)
	}
	return e, err
}

// beginAny is begin for calls that make a secret when there is none.
func beginAny(call *engine.Call) (*edit, error) {
	e, err := begin(call)
	if errors.Is(err, engine.ErrNoSecret) {
		e = &edit{call: call, isNew: true, secret: secret{created: call.Now.UnixMilli()}}
		l := call.DirectoryLabels()
		e.index.Owner, e.index.Environment = l.Owner, l.Environment
		e.config, err = configOf(call.Tx)
	}
	return e, err
}

// save buffers the record of the secret.
func (e *edit) save() {
	e.updated = e.call.Now.UnixMilli()
	if e.purgeAt != 0 && slices.ContainsFunc(e.versions, e.isLive) {
		e.cancelPurge()
	}
	if n := len(e.versions); n > 0 {
		if v := &e.versions[n-1]; e.index.Purge && (v.deleted == 0 || v.planned) { // also after an undelete
			v.deleted, v.planned = e.index.GoneAt*1000, true
		}
		e.newest = e.versions[n-1]
		e.older, e.olderWriters = encodeHistory(e.versions[:n-1]), encodeWriters(e.versions[:n-1])
		e.origins = encodeOrigins(e.versions)
		e.olderFields, e.gaps = encodeFieldHistory(e.versions), encodeGaps(e.versions)
		e.index.Gone = e.newest.kind == none || e.newest.gone(e.call.Now)
		if e.newest.planned {
			e.index.GoneAt = e.newest.deleted / 1000
		} else if !e.index.Purge {
			e.index.GoneAt = 0
		}
	}
	e.call.Tx.Put(e.call.Path, &engine.Record{Index: e.index, Value: e.encode()})
}

// add makes value the newest version.
func (e *edit) add(kind kind, value []byte) error {
	v := version{kind: kind, created: e.call.Now.UnixMilli(), writer: writerOf(e.call)}
	if lasts := e.lasts(); lasts != 0 {
		// A whole second, rounded up, because that is how the index counts.
		end := e.call.Now.Add(time.Duration(lasts)*time.Second + time.Second - 1)
		v.deleted, v.planned = end.Unix()*1000, true
	}
	e.warnOfEnvironment()
	return e.follow(v, value)
}

// maxWriter bounds the name that each version keeps, in bytes.
const maxWriter = 128

func writerOf(call *engine.Call) string {
	name := cmp.Or(call.Caller, "token") // only tokens may lack a name
	return strings.ToValidUTF8(name[:min(len(name), maxWriter)], "")
}

// follow puts a version behind the newest, which moves to a record of its own.
func (e *edit) follow(v version, value []byte) (err error) {
	if e.index.Purge && !e.writesPreview {
		return errPreview
	}
	references, err := e.referencesFor(v, value)
	if err != nil {
		return err
	}
	if v.number = e.index.Version + 1; e.logsChanges() { // before trackFields replaces the ages
		if err := e.loadLog(); err != nil {
			return err
		}
	}
	if v.origin, err = e.originOf(v, value); err != nil {
		return err
	}
	if err := e.trackFields(&v, value); err != nil {
		return err
	}
	if err := e.logChanges(v, value, references); err != nil {
		return err
	}
	if last := len(e.versions) - 1; last >= 0 && e.versions[last].kind != none {
		if e.kept() > 1 {
			e.call.Tx.Put(versionPath(e.call.Path, e.index.Version), &engine.Record{Value: joinOlder(e.value, e.references)})
		} else {
			e.versions = e.versions[:last]
		}
	}
	e.index.Version++
	e.value, e.checked, e.references = value, false, references
	e.versions = append(e.versions, v)
	return e.prune(false)
}

// drop removes the value of a version for good.
func (e *edit) drop(i int) {
	v := &e.versions[i]
	switch {
	case v.kind == none:
	case i == len(e.versions)-1:
		ages, _ := decodeAges([]int64{v.replaced}, e.fieldAges, len(e.fieldAges)) // damage must not prevent a destruction
		if len(ages) > 0 {
			v.replaced = slices.Max(ages)
		}
		e.value, e.checked, e.fieldAges, e.references = nil, false, nil, nil
	default:
		e.call.Tx.Delete(versionPath(e.call.Path, e.number(i)))
	}
	v.kind, v.print, v.sum = none, 0, 0
}

func (e *edit) number(i int) uint32 { return e.versions[i].number }

// named returns where the versions that a request names stand, the newest when it names none.
func (e *edit) named(in *conclavev1.VersionsRequest) ([]int, error) {
	numbers := in.Versions
	if len(e.versions) == 0 {
		return nil, errNoValue
	}
	if len(numbers) == 0 {
		return []int{len(e.versions) - 1}, nil
	}
	if len(numbers) > MaxVersions {
		return nil, fault.New(fault.Invalid, "a request can specify at most %d versions", MaxVersions)
	}
	found := make([]int, 0, len(numbers))
	for _, n := range numbers {
		i, err := find(e.versions, e.index.Version, n)
		if err == nil {
			found = append(found, i)
		} else if !in.IgnoreMissing {
			return nil, err
		}
	}
	return found, nil
}
