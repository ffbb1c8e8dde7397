package namespace

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// namespaceForm is how Vault shows a namespace, and what else there is to know of one here.
type namespaceForm struct {
	ID        string            `json:"id"`
	UUID      string            `json:"uuid"`
	Path      string            `json:"path"`
	Custom    map[string]string `json:"custom_metadata"`
	Tainted   bool              `json:"tainted"`
	Locked    bool              `json:"locked"`
	Name      string            `json:"name"`
	About     string            `json:"description"`
	Created   string            `json:"created"`
	Sealed    bool              `json:"sealed"`
	Shares    uint32            `json:"shares"`
	Threshold uint32            `json:"threshold"`
	Ending    json.RawMessage   `json:"ending,omitempty"`
}

func formOfNamespace(n *conclavev1.Namespace) (f *namespaceForm, err error) {
	f = &namespaceForm{
		ID: n.Id, UUID: n.Id, Path: n.Name + "/", Custom: n.CustomMetadata, Tainted: n.Ending.GetState() == state.Deleting, Locked: n.Locked, Name: n.Name, About: n.Description, Created: n.Created.AsTime().Format(time.RFC3339),
		Sealed: n.Sealed, Shares: n.Shares, Threshold: n.Threshold,
	}
	if f.Custom == nil {
		f.Custom = map[string]string{}
	}
	if n.Ending != nil {
		f.Ending, err = engine.Encode(n.Ending)
	}
	return f, err
}

func encodeNamespace(m proto.Message) ([]byte, error) {
	f, err := formOfNamespace(m.(*conclavev1.Namespace))
	if err != nil {
		return nil, err
	}
	return json.Marshal(f)
}

func encodeNamespaces(m proto.Message) ([]byte, error) {
	out := struct {
		Keys []string                  `json:"keys"`
		Info map[string]*namespaceForm `json:"key_info"`
	}{[]string{}, map[string]*namespaceForm{}}
	for _, n := range m.(*conclavev1.NamespaceList).Namespaces {
		f, err := formOfNamespace(n)
		if err != nil {
			return nil, err
		}
		out.Keys = append(out.Keys, f.Path)
		out.Info[f.Path] = f
	}
	return json.Marshal(out)
}

// listReached lists all namespaces in this one, and in them, that the caller has any right in.
func (s *Store) listReached(ctx context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	id, out := access.CallerOf(ctx), new(conclavev1.NameList)
	if id == nil {
		return nil, access.ErrAnonymous
	}
	var look func(v *state.View, from string) error
	look = func(v *state.View, from string) error {
		for path := range v.Scan(state.NamespacesPrefix, "") {
			record, err := state.Read(v.Begin(false), path, new(peerv1.NamespaceRecord))
			if err != nil {
				return err
			}
			within := from + strings.TrimPrefix(path, state.NamespacesPrefix)
			if id.ACL.Reaches(access.CalledBy(ctx).From+within, call.Now) {
				out.Keys = append(out.Keys, within+"/")
			}
			if inner, open := v.In(record.Id); open {
				if err := look(inner, within+"/"); err != nil {
					return err
				}
			}
		}
		return nil
	}
	err := look(state.Whole(call.Tx).View, "")
	return engine.PageOfNames(in, out.Keys), err
}

// decodeShare takes a share by Vault's name for it, too.
func decodeShare(text []byte) (proto.Message, error) {
	var in struct {
		Share string `json:"share"`
		Key   string `json:"key"`
	}
	if json.Unmarshal(text, &in) != nil || in.Share == "" && in.Key == "" {
		return nil, fault.New(fault.Invalid, `missing "key": specify a key share`)
	}
	return &conclavev1.UnsealNamespaceRequest{Share: cmp.Or(in.Share, in.Key)}, nil
}

// sealStatus makes what is known of a namespace the status of its seal.
func sealStatus(fields map[string]json.RawMessage) {
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool {
		return !slices.Contains([]string{"sealed", "threshold", "shares", "progress"}, name)
	})
	for vaults, name := range map[string]string{"t": "threshold", "n": "shares"} {
		if fields[name] != nil {
			fields[vaults] = fields[name]
			delete(fields, name)
		}
	}
	fields["type"], fields["initialized"], fields["nonce"] = []byte(`"shamir"`), []byte("true"), []byte(`""`)
}
