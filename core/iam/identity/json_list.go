package identity

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// encodeList writes the JSON directly, because a list can have 100,000 keys and engine.Encode costs
// more than reading them. The engine adds next_after.
func encodeList(m proto.Message) ([]byte, error) {
	list := m.(*conclavev1.IdentityList)
	w := &listWriter{text: make([]byte, 0, 64+160*len(list.Keys))}
	w.raw(`{"key_info":{`)
	for _, key := range slices.Sorted(maps.Keys(list.KeyInfo)) {
		w.name(key)
		w.info(list.KeyInfo[key])
	}
	w.raw(`},"keys":[`)
	for _, key := range list.Keys {
		w.separate()
		w.quote(key)
	}
	w.raw(`]}`)
	return w.text, w.err
}

// listWriter writes the fields of each object in the order of their names.
type listWriter struct {
	text []byte
	err  error
}

func (w *listWriter) raw(text string) { w.text = append(w.text, text...) }

func (w *listWriter) quote(s string) {
	var err error
	w.text, err = jsontext.AppendQuote(w.text, s)
	w.err = cmp.Or(w.err, err)
}

func (w *listWriter) separate() {
	if last := w.text[len(w.text)-1]; last != '{' && last != '[' {
		w.raw(",")
	}
}

func (w *listWriter) name(name string) {
	w.separate()
	w.quote(name)
	w.raw(":")
}

func (w *listWriter) field(name, value string) {
	w.name(name)
	w.quote(value)
}

func (w *listWriter) object(name string, fields map[string]string) {
	w.name(name)
	w.raw("{")
	if len(fields) > 0 { // sorting allocates
		for _, key := range slices.Sorted(maps.Keys(fields)) {
			w.field(key, fields[key])
		}
	}
	w.raw("}")
}

func (w *listWriter) time(name string, t *timestamppb.Timestamp) {
	if t != nil {
		w.name(name)
		w.text = append(t.AsTime().AppendFormat(append(w.text, '"'), time.RFC3339), '"')
	}
}

// info writes what a list tells of an alias, a group or an entity.
func (w *listWriter) info(about *conclavev1.IdentityList_Info) {
	w.raw("{")
	switch a := about.Alias; {
	case a != nil:
		w.field("canonical_id", a.CanonicalId)
		w.object("custom_metadata", a.CustomMetadata)
		w.raw(`,"local":false`)
		w.mountAndName(a)
	case about.Size != nil:
		w.field("name", about.Name)
		w.text = fmt.Appendf(w.text, `,"num_member_entities":%d,"num_parent_groups":%d`, about.Size.NumMemberEntities, about.Size.NumParentGroups)
	default:
		w.raw(`"aliases":[`)
		for _, a := range about.Aliases {
			w.alias(a)
		}
		w.raw("]")
		w.field("name", about.Name)
	}
	w.raw("}")
}

func (w *listWriter) alias(a *conclavev1.EntityAlias) {
	w.separate()
	w.raw("{")
	w.field("canonical_id", a.CanonicalId)
	w.time("creation_time", a.CreationTime)
	w.object("custom_metadata", a.CustomMetadata)
	w.field("id", a.Id)
	w.time("last_update_time", a.LastUpdateTime)
	w.object("metadata", a.Metadata)
	w.mountAndName(a)
	w.raw("}")
}

func (w *listWriter) mountAndName(a *conclavev1.EntityAlias) {
	w.field("mount_accessor", a.MountAccessor)
	w.field("mount_path", a.MountPath)
	w.field("mount_type", a.MountType)
	w.field("name", a.Name)
}
