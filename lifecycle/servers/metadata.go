package servers

import (
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/redact"
)

const (
	// maxMetadata is the limit of a custom metadata value.
	maxMetadata = 512
	// maxHostNames fits in it even if JSON escapes each character.
	maxHostNames = 80
)

func (r *request) locate(path string) (m *mount.Mount, name string) {
	m, rest := r.Mounts.Of(r.tx.View, path)
	return m, strings.TrimPrefix(rest, "data/")
}

// metadata runs a metadata route of a KV secret, which returns no value. Other secrets give nil.
func (r *request) metadata(tx *state.Tx, verb engine.Verb, m *mount.Mount, name string, in proto.Message) (proto.Message, error) {
	if m == nil || m.Engine.Type != "kv" || tx.View.RevisionOf(m.Prefix+name) == 0 {
		return nil, nil
	}
	path := r.Mounts.PathOf(tx.View, m.Prefix) + "/metadata/" + name
	t, found := r.Mounts.Resolve(tx.View, verb, path, func(route *engine.Route) bool { return route.Takes(in) })
	if !found {
		return nil, r.Mounts.NoRoute(tx.View, verb, path)
	}
	return t.Route.Handle(r.ctx, &engine.Call{Path: t.Rest, Route: t.Route, Now: r.call.Now, Options: m.Options, Tx: tx.Below(m.Prefix)}, in)
}

func (r *request) custom(tx *state.Tx, m *mount.Mount, name string) (map[string]string, error) {
	out, err := r.metadata(tx, engine.Read, m, name, new(conclavev1.ReadMetadataRequest))
	described, _ := out.(*conclavev1.ReadMetadataResponse)
	return described.GetMetadata().GetCustomMetadata().GetFields(), err
}

// updateMetadata sums up the recorded users of a secret, and deletes the entries that the changed
// servers have of their own. That of a user from another app stays, because a person has written
// it.
func (r *request) updateMetadata(secret string, users map[string]user, changed []string) error {
	m, name := r.locate(secret)
	custom, err := r.custom(r.tx, m, name)
	if custom[exposure.Field] == "" {
		return err
	}
	fields := map[string]string{exposure.RecordedServers: summarize(users)}
	for _, id := range changed {
		if _, isUser := users[id]; !isUser || path.Dir(name) == r.id {
			fields[exposure.ServerPrefix+id] = ""
		}
	}
	if maps.DeleteFunc(fields, func(key, text string) bool { return custom[key] == text }); len(fields) == 0 {
		return nil
	}
	guard.Bookkeeping.Exempt(r.tx)
	_, err = r.metadata(r.tx, engine.Patch, m, name, &conclavev1.WriteMetadataRequest{
		Metadata: &conclavev1.Metadata{CustomMetadata: &conclavev1.CustomMetadata{Fields: fields, Merge: true}},
	})
	return err
}

// summarize tells the KV engine, which cannot read the records, what the files can hold.
func summarize(users map[string]user) string {
	if len(users) == 0 {
		return ""
	}
	var hosts, quotings []string
	for _, u := range users {
		hosts, quotings = append(hosts, u.Host), append(quotings, u.Quotings...)
	}
	slices.Sort(hosts)
	slices.Sort(quotings)
	names, _ := redact.Join(slices.Compact(hosts), maxHostNames)
	text, _ := json.Marshal(exposure.Files{Host: names, Quotings: slices.Compact(quotings)})
	if len(text) > maxMetadata {
		text, _ = json.Marshal(exposure.Files{Host: names})
	}
	return string(text)
}
