package kv

import (
	"cmp"
	"encoding/json"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Exported is a secret in an offline export. docs/operate/export.md documents the JSON.
type Exported struct {
	Metadata *metadataForm      `json:"metadata"`
	Versions []*ExportedVersion `json:"versions"`
	Pending  *ExportedVersion   `json:"pending,omitempty"`
	// Drafts are the values of the AWS API that were never current, by version ID.
	Drafts map[string]*ExportedVersion `json:"drafts,omitempty"`
}

// ExportedVersion has no Data if it was destroyed. The caller fills in Resolved.
type ExportedVersion struct {
	Version    uint32            `json:"version,omitempty"`
	Deleted    bool              `json:"deleted"`
	Data       json.RawMessage   `json:"data"`
	Binary     []byte            `json:"binary,omitzero"`
	Files      []string          `json:"files,omitempty"`
	References map[string]string `json:"references,omitempty"`
	Resolved   map[string]string `json:"resolved,omitempty"`
}

// Export returns the secret at Call.Path. Unlike a read, it includes soft-deleted versions.
func Export(call *engine.Call) (*Exported, error) {
	var s, pending secret
	index, err := load(call, &s)
	if err != nil {
		return nil, err
	}
	about, err := s.about(index)
	if err != nil {
		return nil, err
	}
	versions, _ := s.versions(index.Version) // about has decoded them
	out := &Exported{Metadata: formOf(about), Versions: make([]*ExportedVersion, len(versions))}
	for i, v := range versions {
		out.Versions[i] = &ExportedVersion{Version: v.number, Deleted: v.gone(call.Now)}
		if v.kind == none {
			continue
		}
		value, references := s.value, s.references
		if v.number != index.Version {
			r, ok, err := call.Tx.Get(versionPath(call.Path, v.number))
			if err != nil || !ok {
				return nil, cmp.Or[error](err, errDamaged)
			}
			value, references = splitOlder(v.kind, r.Value)
		}
		if err := out.Versions[i].set(v.kind, value, references); err != nil {
			return nil, err
		}
	}
	if out.Drafts, err = exportDrafts(call); err != nil {
		return nil, err
	}
	if exists, err := loadPending(call, &pending); err != nil || !exists {
		return out, err
	}
	out.Pending = new(ExportedVersion)
	return out, out.Pending.set(pending.newest.kind, pending.value, nil)
}

func exportDrafts(call *engine.Call) (map[string]*ExportedVersion, error) {
	stored, _, err := engine.Load(call.Tx, draftsPath(call.Path), new(peerv1.KvDrafts))
	drafts := map[string]*ExportedVersion{}
	for id, value := range stored.Values {
		k, content := contentOf(value)
		drafts[id] = new(ExportedVersion)
		err = cmp.Or(err, drafts[id].set(k, content, nil))
	}
	return drafts, err
}

func (v *ExportedVersion) set(k kind, value, encodedReferences []byte) error {
	if v.Data = value; k == binary {
		v.Data, v.Binary = objectOf(value), value
	}
	references, files, err := loadReferences(encodedReferences)
	v.Files, v.References = files, map[string]string{}
	for _, r := range references {
		v.References[r.Name] = reference.Text(r)
	}
	return err
}
