package export

import (
	"cmp"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"path"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// record is a stored record, and what a rule needs to export it.
type record struct {
	*writer
	view                 *state.View
	namespace, mountPath string
	// mount is nil for core's records.
	mount *mount.Mount
	tx    engine.Tx
	// name is the path from the "*" in the pattern of its kind.
	path, name string
	index      *engine.Index
}

type fields = map[string]any

// in returns a record whose items belong to a mount.
func (r record) in(mountPath string) record {
	r.mountPath = mountPath
	if r.mount, _ = r.services.Mounts.Of(r.view, mountPath); !r.mount.BuiltIn {
		r.tx = r.view.Begin(false).Below(r.mount.Prefix)
	}
	return r
}

func (r record) call(path string) *engine.Call {
	call := r.mount.Call(r.view.Begin(false), r.file.Made)
	call.Path, call.VaultAPI = path, true
	return call
}

// load decodes the record.
func (r record) load(into proto.Message) error { return r.loadFrom(r.path, into) }

func (r record) loadFrom(path string, into proto.Message) error {
	_, exists, err := engine.Load(r.tx, path, into)
	if err == nil && !exists {
		err = errors.New("a record that it depends on is missing")
	}
	return err
}

// read returns the response to a read of a path in the mount.
func (r record) read(path string) (proto.Message, error) {
	t, found := r.services.Mounts.Resolve(r.view, engine.Read, r.mountPath+"/"+path, func(*engine.Route) bool { return true })
	if !found {
		return nil, fmt.Errorf("this version cannot read %s; use the version that saved the snapshot", path)
	}
	call := r.call(t.Rest)
	call.Route = t.Route
	return t.Route.Handle(r.ctx, call, t.Route.Input())
}

// copyRead exports the response to a read, with more fields.
func (r record) copyRead(path string, more ...fields) error {
	response, err := r.read(path)
	if err != nil {
		return err
	}
	return r.writeEncoded(path, r.core.Encode, response, more)
}

// writeMessage exports a stored message of the public API, with more fields.
func (r record) writeMessage(path string, m proto.Message, more ...fields) error {
	if given := m.ProtoReflect().Descriptor().Fields().ByName(engine.Given); given != nil && m.ProtoReflect().Has(given) {
		m.ProtoReflect().Clear(given) // or Encode shows only the fields of the last write
	}
	return r.writeEncoded(path, engine.Encode, m, more)
}

func (r record) writeEncoded(path string, encode func(proto.Message) ([]byte, error), m proto.Message, more []fields) error {
	var encoded map[string]json.RawMessage
	text, err := encode(m)
	if err := cmp.Or(err, json.Unmarshal(text, &encoded)); err != nil {
		return err
	}
	data := fields{}
	for name, value := range encoded {
		data[name] = value
	}
	for _, f := range more {
		maps.Copy(data, f)
	}
	return r.write(path, data)
}

func (r record) write(path string, data any) error {
	guarded := !r.mount.BuiltIn && r.guards(guard.Reading(r.view, r.mount, r.path))
	text, err := plainjson.Marshal(Item{r.namespace, r.mountPath, r.mount.Engine.Type, path, data, guarded})
	if err != nil {
		return errors.New("it is not valid JSON") // the cause would quote it
	}
	separator := ",\n"
	if r.items++; r.items == 1 {
		separator = "\n"
	}
	_, _ = r.out.WriteString(separator)
	_, err = r.out.Write(text)
	return err
}

// guards reports whether a read needs approval, or a break-glass order denies it to any caller.
func (r record) guards(subjects []mount.Subject) bool {
	return r.services.Variables.Guard.CheckRead(cutoff.Call{View: r.view, Now: r.file.Made, Subjects: subjects}) != nil
}

// omit reports something at a path in the mount as left out.
func (r record) omit(at, what string) {
	r.omitted[Omission{Namespace: r.namespace, Path: path.Join(r.mountPath, at), What: what}]++
}

// withholds reports whether a key that no route returns is left out, and then lists it.
func (r record) withholds(path string) bool {
	if !r.options.NonExportable {
		r.omit(path, nonExportable)
	}
	return !r.options.NonExportable
}

// credentialsOf returns the sensitive strings of stored settings, which a read omits.
func credentialsOf(settings proto.Message) fields {
	found := fields{}
	for f, value := range settings.ProtoReflect().Range {
		if text, ok := value.Interface().(string); ok && proto.GetExtension(f.Options(), conclavev1.E_Sensitive) == true {
			found[string(f.Name())] = text
		}
	}
	return found
}

func pemOf(kind string, der []byte) string {
	if len(der) == 0 {
		return ""
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}
