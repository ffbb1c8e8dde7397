package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
)

// versionedMount copies a mount whose secrets have versions.
type versionedMount struct {
	*importer
	mount   string
	options engine.Options
	// kept is how many versions the cluster keeps of a secret that says nothing itself.
	kept uint32
	// lasting says that no version ends by itself, whatever its secret says.
	lasting bool
}

// keeping is how a mount or a secret treats versions.
type keeping struct {
	CASRequired bool   `json:"cas_required"`
	DeleteAfter string `json:"delete_version_after"`
	MaxVersions uint32 `json:"max_versions"`
}

// after is when versions end, in whole seconds and 0 for never.
func (k *keeping) after() time.Duration {
	d, _ := time.ParseDuration(k.DeleteAfter) // "" is never
	return (max(d, 0) + time.Second - 1).Truncate(time.Second)
}

// configure copies the settings for all secrets.
func (m *versionedMount) configure(ctx context.Context) error {
	path := m.mount + "/config"
	var theirs, ours keeping
	t := thing{kind: "settings", path: path, of: &versioned, within: "config"}
	data, err := m.from.read(ctx, path, "")
	if m.forbidden(path, err) {
		return nil
	}
	if err == nil && data != nil {
		err = cmp.Or(json.Unmarshal(data, &theirs), json.Unmarshal(data, &t.fields))
	}
	if err != nil || data == nil {
		return err
	}
	if m.lasting = strings.HasPrefix(theirs.DeleteAfter, "-"); m.lasting {
		t.fields["delete_version_after"] = json.RawMessage("0")
	}
	if m.bounded(path, &theirs) {
		t.fields["max_versions"] = json.RawMessage(strconv.Itoa(kv.MaxVersions))
	}
	if _, err := m.adopt(ctx, t); err != nil {
		return err
	}
	if data, err = m.have(ctx, path); err != nil || data == nil {
		m.kept = theirs.MaxVersions
		return err
	}
	err = json.Unmarshal(data, &ours)
	if m.kept = ours.MaxVersions; m.DryRun && ours == (keeping{DeleteAfter: "0s"}) { // theirs would be taken over
		m.kept = theirs.MaxVersions
	}
	return err
}

// bounded lowers a number of versions to what the cluster keeps at most.
func (m *versionedMount) bounded(path string, k *keeping) bool {
	if k.MaxVersions <= kv.MaxVersions {
		return false
	}
	k.MaxVersions = kv.MaxVersions
	m.left(path, "max_versions is reduced to the limit of %d", kv.MaxVersions)
	return true
}

// history is what the metadata of a secret tells.
type history struct {
	keeping
	Custom   map[string]string `json:"custom_metadata"`
	Versions map[uint32]struct {
		Created   time.Time `json:"created_time"`
		Deleted   string    `json:"deletion_time"`
		Destroyed bool      `json:"destroyed"`
	} `json:"versions"`
}

func (h *history) newest() (n uint32) {
	for v := range h.Versions {
		n = max(n, v)
	}
	return n
}

func (h *history) metadata() *conclavev1.Metadata {
	return &conclavev1.Metadata{
		CustomMetadata: &conclavev1.CustomMetadata{Fields: h.Custom}, DeleteVersionAfterSeconds: proto.Uint64(uint64(h.after().Seconds())),
		MaxVersions: proto.Uint32(h.MaxVersions), CasRequired: proto.Bool(h.CASRequired),
	}
}

// secret copies the versions that the cluster lacks.
func (m *versionedMount) secret(ctx context.Context, name string) error {
	path := m.mount + "/metadata/" + name
	var theirs, ours history
	data, err := m.from.read(ctx, path, "")
	if err != nil || data == nil {
		return err
	}
	if err := json.Unmarshal(data, &theirs); err != nil {
		return err
	}
	if m.lasting {
		theirs.DeleteAfter = ""
	}
	m.bounded(path, &theirs.keeping)
	found, ok, err := m.find(ctx, path, &ours)
	if err != nil || !ok {
		return err
	}
	for n, v := range ours.Versions {
		t, ok := theirs.Versions[n]
		same := t.Created.Truncate(time.Millisecond).Equal(v.Created.Truncate(time.Millisecond))
		if ok && !same || !ok && n > theirs.newest() {
			m.left(path, "the cluster has a different secret at this path")
			return nil
		}
	}
	missing := slices.Sorted(maps.Keys(theirs.Versions))
	missing = slices.DeleteFunc(missing, func(n uint32) bool { return n <= ours.newest() })
	if kept := int(cmp.Or(theirs.MaxVersions, m.kept, 10)); !found && len(missing) > kept {
		m.left(path, "only the newest %d versions are imported, because of max_versions", kept)
		missing = missing[len(missing)-kept:]
	}
	switch {
	case len(missing) > 0:
		return m.versions(ctx, name, &theirs, missing, !found)
	case !found:
		return m.withoutVersions(ctx, name, &theirs)
	case ours.CASRequired != theirs.CASRequired, ours.MaxVersions != theirs.MaxVersions, ours.after() != theirs.after(),
		!maps.Equal(ours.Custom, theirs.Custom):
		m.left(path, differs)
	default:
		m.present("secrets", 1)
	}
	return nil
}

// withoutVersions copies a secret of which there is nothing but metadata.
func (m *versionedMount) withoutVersions(ctx context.Context, name string, theirs *history) error {
	input, err := json.Marshal(map[string]any{
		"custom_metadata": theirs.Custom, "max_versions": theirs.MaxVersions, "cas_required": theirs.CASRequired,
		"delete_version_after": theirs.after().String(),
	})
	if err != nil {
		return err
	}
	if err := refusal(ctx, &versioned, m.options, "metadata/"+name, input); err != nil {
		m.rejected(m.mount+"/metadata/"+name, err)
		return nil
	}
	_, err = m.make(ctx, "secrets", m.mount+"/metadata/"+name, json.RawMessage(input))
	return err
}

// most is how many bytes go into one request. A transaction of the cluster holds 4 MiB.
const most = 2 << 20

func (m *versionedMount) versions(ctx context.Context, name string, theirs *history, missing []uint32, isNew bool) error {
	request, size, copied := &conclavev1.HistoryRequest{Metadata: theirs.metadata()}, 0, 0
	flush := func() (ok bool, err error) {
		text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(request)
		if err != nil {
			return false, err
		}
		o := m.options
		if !isNew { // what the mount requires is asked of new secrets
			o.RequiredMetadata = nil
		}
		if err := refusal(ctx, &versioned, o, "history/"+name, text); err != nil {
			m.rejected(m.mount+"/metadata/"+name, err)
			return false, nil
		}
		_, ok, err = m.write(ctx, m.mount+"/history/"+name, json.RawMessage(text))
		copied += len(request.Versions)
		request.Versions, size, isNew = nil, 0, false
		return ok, err
	}
	for _, n := range missing {
		entry, err := m.version(ctx, name, n, theirs)
		if err != nil {
			return err
		}
		if size += len(entry.Value.GetObject()); size > most && len(request.Versions) > 0 {
			if ok, err := flush(); err != nil || !ok {
				return err
			}
			size = len(entry.Value.GetObject())
		}
		request.Versions = append(request.Versions, entry)
	}
	if ok, err := flush(); err != nil || !ok {
		return err
	}
	m.copied("secrets", 1)
	m.copied("versions", copied)
	return nil
}

// version reads one. The source does not show the value of one that is deleted, so it is taken over
// as destroyed.
func (m *versionedMount) version(ctx context.Context, name string, n uint32, theirs *history) (*conclavev1.HistoryRequest_Entry, error) {
	v := theirs.Versions[n]
	entry := &conclavev1.HistoryRequest_Entry{Version: &conclavev1.Version{Version: n, Created: timestamppb.New(v.Created), Destroyed: true}}
	if deleted, err := time.Parse(time.RFC3339Nano, v.Deleted); err == nil && !deleted.IsZero() {
		entry.Version.Deleted = timestamppb.New(deleted)
	}
	if v.Destroyed {
		return entry, nil
	}
	path := m.mount + "/data/" + name
	data, err := m.from.read(ctx, path, fmt.Sprintf("version=%d", n))
	if err != nil {
		return nil, err
	}
	var answer struct{ Data json.RawMessage }
	if data != nil {
		if err := json.Unmarshal(data, &answer); err != nil {
			return nil, err
		}
	}
	if len(answer.Data) > 0 && answer.Data[0] == '{' {
		entry.Version.Destroyed = false
		entry.Value = &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: answer.Data}}
	} else {
		m.left(fmt.Sprintf("%s?version=%d", path, n), "the version is deleted, so its value cannot be read; if you need it, undelete it at the source, delete the secret and its metadata here, and import it again")
	}
	return entry, nil
}
