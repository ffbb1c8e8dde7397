package variables

import (
	"context"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Secret is one version of a KV secret, or the credential of a static role. Raw bytes have no
// Fields, and their Credentials are under the empty name. A role that issues credentials has only
// empty Fields.
type Secret struct {
	reference.Place
	reference.Content
	// Record is the path of its record in the namespace, which is also its key in the inventory.
	Record string
	// Version is nil for a static role.
	Version *conclavev1.Version
	// Custom is the custom metadata of a KV secret.
	Custom map[string]string
	// Info describes the fields of the newest version of a KV secret.
	Info map[string]*conclavev1.VariableInfo

	target  mount.Target
	origins map[string]engine.VariableOrigin
}

type versionAt struct {
	reference.Place
	version uint32
}

func (q *Query) callTo(t mount.Target) *engine.Call {
	call := t.Mount.Call(q.Tx, q.Now)
	call.Path, call.Route = t.Rest, t.Route
	return call
}

// fetch authorizes nothing. It uses only routes that reveal a stored credential, and so never
// issues one.
func (q *Query) fetch(p reference.Place, version uint32) (proto.Message, mount.Target, error) {
	t, found := q.Mounts.Resolve(q.Tx.View, engine.Read, p.APIPath(), func(*engine.Route) bool { return true })
	if !found || t.Route.Reveals == nil || !p.Static && t.Mount.Engine.Type != "kv" {
		return nil, t, fault.New(fault.NotFound, "its mount has no such secrets")
	}
	input := t.Route.Input()
	if get, inKV := input.(*conclavev1.GetRequest); inKV {
		get.Version = version
	}
	out, err := t.Route.Handle(context.Background(), q.callTo(t), input)
	return out, t, err
}

// Open returns a version of a secret that the caller can read, the newest for 0.
func (q *Query) Open(p reference.Place, version uint32) (*Secret, error) {
	if s := q.opened[versionAt{p, version}]; s != nil {
		return s, nil
	}
	if err := q.MayRead(p); err != nil {
		return nil, err
	}
	if p.Issued() {
		return q.openRole(p)
	}
	out, t, err := q.fetch(p, version)
	if err != nil {
		return nil, err
	}
	s := &Secret{Place: p, Record: t.Mount.Prefix + t.Route.Reveals.Record + t.Rest, target: t}
	s.Fields, s.Credentials = map[string]string{}, map[string][][]byte{}
	if p.Static {
		s.setStatic(out.ProtoReflect())
	} else if err := q.setStored(s, out.(*conclavev1.GetResponse), version == 0); err != nil {
		return nil, err
	}
	q.opened[versionAt{p, version}] = s
	return s, nil
}

// setStatic omits numbers such as ttl, which change with each read.
func (s *Secret) setStatic(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.Kind() == protoreflect.StringKind && !f.IsList() {
			name, value := string(f.Name()), m.Get(f).String()
			if s.Fields[name] = value; value != "" && proto.GetExtension(f.Options(), conclavev1.E_Sensitive) == true {
				s.Credentials[name] = [][]byte{[]byte(value)}
			}
		}
	}
}

func (q *Query) setStored(s *Secret, stored *conclavev1.GetResponse, newest bool) error {
	about, value := stored.Metadata, class.Value{Object: true, Data: stored.Value.GetObject()}
	references, files := reference.Split(stored.References)
	s.Version, s.References, s.Files, s.Owner, s.Environment = stored.Version, references, files, about.GetOwner(), about.GetEnvironment()
	if s.Fields = dotenv.Fields(value.Data); value.Data == nil {
		value = class.Value{Data: stored.Value.GetBinary()}
	} else if newest {
		all, err := s.target.Mount.Engine.Credentials.Values.Variables(q.callTo(s.target))
		if err != nil {
			return err
		}
		s.Info = make(map[string]*conclavev1.VariableInfo, len(all))
		for _, info := range all {
			s.Info[info.Name] = info
		}
	}
	s.Custom = about.GetCustomMetadata().GetFields()
	public := class.Public(s.Custom[class.PublicKey])
	annotated := func(name string) reference.Kind {
		return reference.Declared(s.Info[name].GetDeclared(), slices.Contains(files, name))
	}
	var fields []engine.Field
	if about.GetClass() == conclavev1.Class_CLASS_VARIABLES {
		fields = class.VariableFields(value, public, annotated)
	} else {
		fields = class.SecretFields(about.GetClass(), value, public)
	}
	for _, f := range fields {
		s.Credentials[f.Name] = f.Secret
	}
	for _, r := range s.References {
		s.Credentials[r.Name] = reference.InText(r, public.Declared(r.Name, annotated(r.Name)))
	}
	return nil
}

// Versions returns the retained versions of a KV secret, the oldest first. It authorizes nothing.
func (q *Query) Versions(p reference.Place) ([]*conclavev1.Version, error) {
	in := new(conclavev1.ReadMetadataRequest)
	t, found := q.Mounts.Resolve(q.Tx.View, engine.Read, p.Mount+"/metadata/"+p.Path, func(r *engine.Route) bool { return r.Takes(in) })
	if !found {
		return nil, engine.ErrNoSecret
	}
	out, err := t.Route.Handle(context.Background(), q.callTo(t), in)
	if err != nil {
		return nil, err
	}
	return out.(*conclavev1.ReadMetadataResponse).Versions, nil
}

// Definition returns the settings of a role that issues credentials. It authorizes nothing.
func (q *Query) Definition(p reference.Place) (proto.Message, error) {
	issuer := reference.IssuerOf(p.Kind)
	at := p.Mount + "/" + issuer.Roles + path.Base(p.Path)
	return q.settingsAt(at, issuer.Engine, fault.New(fault.NotFound, "the role does not exist; an operator creates it at %s", at))
}

// settingsAt reads a role or a connection, whose routes return no credentials.
func (q *Query) settingsAt(at, engineType string, missing error) (proto.Message, error) {
	t, found := q.Mounts.Resolve(q.Tx.View, engine.Read, at, func(*engine.Route) bool { return true })
	if found && t.Mount.Engine.Type == engineType {
		if out, err := t.Route.Handle(context.Background(), q.callTo(t), t.Route.Input()); !fault.Is(err, fault.NotFound) {
			return out, err
		}
	}
	return nil, missing
}

// LoggedChanges returns which variables each version of a config has changed, as far as its change
// log says. It authorizes nothing.
func (q *Query) LoggedChanges(config reference.Place) map[uint32]*conclavev1.VariableChanges {
	all := map[uint32]*conclavev1.VariableChanges{}
	t, found := q.Mounts.Resolve(q.Tx.View, engine.Read, config.APIPath(), func(*engine.Route) bool { return true })
	if !found || t.Mount.Engine.Type != "kv" {
		return all
	}
	history, _ := t.Mount.Engine.Credentials.Values.VariableHistory(q.callTo(t), "") // raw bytes have none
	for _, v := range history.GetVersions() {
		all[v.Version] = v
	}
	return all
}
