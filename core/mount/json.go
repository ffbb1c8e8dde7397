package mount

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// How Vault shows mounts and takes them. The versions of its key-value engine are one type there,
// told apart by an option.

// usualLease is the time that Vault shows for leases of a mount that says nothing else.
const usualLease = 32 * 24 * 3600

type mountForm struct {
	Accessor              string            `json:"accessor"`
	Config                leasesForm        `json:"config"`
	DeprecationStatus     string            `json:"deprecation_status,omitempty"`
	Description           string            `json:"description"`
	ExternalEntropyAccess bool              `json:"external_entropy_access"`
	Local                 bool              `json:"local"`
	Options               map[string]string `json:"options"`
	Path                  string            `json:"path,omitempty"`
	PluginVersion         string            `json:"plugin_version"`
	RequiredMetadata      []string          `json:"required_metadata,omitempty"`
	RunningVersion        string            `json:"running_plugin_version"`
	RunningSHA            string            `json:"running_sha256"`
	SealWrap              bool              `json:"seal_wrap"`
	Type                  string            `json:"type"`
	UUID                  string            `json:"uuid"`
}

type leasesForm struct {
	DefaultLeaseTTL  uint64   `json:"default_lease_ttl"`
	ForceNoCache     bool     `json:"force_no_cache"`
	MaxLeaseTTL      uint64   `json:"max_lease_ttl"`
	SystemDefault    uint64   `json:"system_default_lease_ttl,omitempty"`
	SystemMax        uint64   `json:"system_max_lease_ttl,omitempty"`
	Visibility       string   `json:"listing_visibility,omitempty"`
	RequestKeys      []string `json:"audit_non_hmac_request_keys,omitempty"`
	ResponseKeys     []string `json:"audit_non_hmac_response_keys,omitempty"`
	PassedHeaders    []string `json:"passthrough_request_headers,omitempty"`
	AllowedResponses []string `json:"allowed_response_headers,omitempty"`
}

func formOf(m *conclavev1.Mount) *mountForm {
	f := &mountForm{
		Accessor: m.Accessor, Config: leasesOf(m.Config), Description: m.Description, Local: m.Config.GetLocal(), SealWrap: m.Config.GetSealWrap(),
		ExternalEntropyAccess: m.Config.GetExternalEntropyAccess(), RequiredMetadata: m.RequiredMetadata, RunningVersion: engine.BuiltInVersion, UUID: m.Uuid,
	}
	if f.Type, f.Options = vaultType(m.Type); m.VersionOmitted {
		f.Options = nil
	}
	if !slices.Contains([]string{"system", "identity", "cubbyhole", "token"}, f.Type) { // these are no plugins
		f.DeprecationStatus = "supported"
	}
	return f
}

func leasesOf(c *conclavev1.MountConfig) leasesForm {
	return leasesForm{
		DefaultLeaseTTL: c.GetDefaultLeaseTtl(), ForceNoCache: c.GetForceNoCache(), MaxLeaseTTL: c.GetMaxLeaseTtl(), Visibility: c.GetListingVisibility(),
		SystemDefault: c.GetSystemDefaultLeaseTtl(), SystemMax: c.GetSystemMaxLeaseTtl(),
		RequestKeys: c.GetAuditNonHmacRequestKeys(), ResponseKeys: c.GetAuditNonHmacResponseKeys(),
		PassedHeaders: c.GetPassthroughRequestHeaders(), AllowedResponses: c.GetAllowedResponseHeaders(),
	}
}

// typeOf is the engine that Vault's words stand for. Its "kv" is version 1 unless an option says
// otherwise.
func typeOf(kind string, options map[string]string) (string, error) {
	version := options["version"]
	switch {
	case kind == "kv-v2" && version != "1", kind == "kv" && version == "2":
		return versioned, nil
	case (kind == "kv-v1" || kind == "generic") && version != "2", kind == "kv" && (version == "" || version == "1"):
		return plain, nil
	case kind == "kv" || kind == "kv-v1" || kind == "kv-v2" || kind == "generic":
		return "", fault.New(fault.Invalid, "the kv version must be 1 or 2")
	}
	return kind, nil
}

func encodeMount(m proto.Message) ([]byte, error) { return json.Marshal(formOf(m.(*conclavev1.Mount))) }

func (s *Router) encodeMounts(m proto.Message) ([]byte, error) {
	all := map[string]*mountForm{}
	for path, b := range s.BuiltIn {
		if !strings.Contains(path, "/") {
			all[path+"/"] = formOf(DescribeBuiltIn(path, b))
		}
	}
	for _, m := range m.(*conclavev1.ListMountsResponse).Mounts {
		all[m.Path+"/"] = formOf(m)
	}
	return json.Marshal(all)
}

// DescribeBuiltIn names a mount of core's own by what it is, because it is nowhere in the state.
func DescribeBuiltIn(path string, m *Mount) *conclavev1.Mount {
	id := sha256.Sum256([]byte(path))
	uuid := hex.EncodeToString(id[:16])
	kind, _ := vaultType(m.Engine.Type)
	return &conclavev1.Mount{
		Path: path, Type: m.Engine.Type, Description: m.Engine.Summary, Accessor: kind + "_" + uuid[:8], Uuid: uuid,
		Config: &conclavev1.MountConfig{Local: kind == "cubbyhole"},
	}
}

func encodeTuned(m proto.Message) ([]byte, error) {
	in := m.(*conclavev1.TuneMountRequest)
	f := struct {
		Description string `json:"description"`
		leasesForm
		Options map[string]string `json:"options"`
	}{Description: in.Config.Description, leasesForm: leasesOf(in.Config)}
	_, f.Options = vaultType(in.Type)
	f.DefaultLeaseTTL, f.MaxLeaseTTL = cmp.Or(EffectiveDefault(in.Config), usualLease), cmp.Or(EffectiveMax(in.Config), usualLease)
	return json.Marshal(f)
}

// enabled is what a mount or an auth method is enabled with. Vault's clients fill in all fields,
// mostly with nothing.
type enabled struct {
	mount   *conclavev1.Mount
	config  map[string]json.RawMessage
	options map[string]string
}

// beside are settings that stand beside the config when a mount is enabled.
var beside = []string{"local", "seal_wrap", "external_entropy_access"}

func readEnabled(m proto.Message, text []byte, example string) (in enabled, err error) {
	given, err := engine.Object(text)
	if err != nil {
		return in, err
	}
	if err := engine.CheckKnown(m, given, append([]string{"options"}, beside...)...); err != nil {
		return in, err
	}
	if in.options, err = engine.Texts("options", given["options"]); err != nil {
		return in, err
	}
	config, err := engine.Pairs("config", given["config"])
	if err != nil {
		return in, err
	}
	in.mount, in.config = new(conclavev1.Mount), only(given, beside...)
	for name, value := range config {
		if !slices.Contains(beside, name) {
			in.config[name] = value
		}
	}
	err = engine.Fill(in.mount, only(given, "type", "description", "required_metadata"))
	if err == nil && in.mount.Type == "" {
		err = fault.New(fault.Invalid, "the input must be a JSON object like %s", example)
	}
	return in, err
}

// only returns the named fields, as far as they say something.
func only(given map[string]json.RawMessage, names ...string) map[string]json.RawMessage {
	found := map[string]json.RawMessage{}
	for _, name := range names {
		if value := given[name]; value != nil && string(value) != "false" {
			found[name] = value
		}
	}
	return found
}

func decodeEnable(text []byte) (proto.Message, error) {
	in, err := readEnabled(new(conclavev1.Mount), text, `{"type": "kv", "options": {"version": "2"}}`)
	if err != nil {
		return nil, err
	}
	in.mount.VersionOmitted = (in.mount.Type == "kv" || in.mount.Type == "generic") && in.options["version"] == ""
	if in.mount.Type, err = typeOf(in.mount.Type, in.options); err != nil {
		return nil, err
	}
	in.mount.Config, err = configOf(in.config)
	return &conclavev1.EnableMountRequest{Mount: in.mount}, err
}

// enableFields are the fields of what enables a mount or an auth method, some of which are settings
// here.
func enableFields(m proto.Message) map[string]any {
	all := engine.Fields(m)
	if mount, ok := all["mount"].(map[string]any); ok {
		all = mount
		delete(all, "path")
		delete(all, "version_omitted")
	}
	config, _ := all["config"].(map[string]any)
	for _, name := range beside {
		if config[name] != nil {
			all[name] = config[name]
			delete(config, name)
		}
	}
	if len(config) == 0 {
		delete(all, "config")
	}
	return all
}

func tuneFields(m proto.Message) map[string]any {
	in := m.(*conclavev1.TuneMountRequest)
	all := engine.Fields(in.Config)
	if in.Type != "" {
		_, all["options"] = vaultType(in.Type)
	}
	return all
}

func decodeTune(text []byte) (proto.Message, error) {
	in, err := engine.Object(text)
	if err != nil {
		return nil, err
	}
	options, err := engine.Texts("options", in["options"])
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.TuneMountRequest)
	if options["version"] != "" {
		if out.Type, err = typeOf("kv", options); err != nil {
			return nil, err
		}
	}
	out.Config, err = configOf(in)
	return out, err
}

// configOf reads settings. An empty time is none, and "system" the usual one.
func configOf(given map[string]json.RawMessage) (*conclavev1.MountConfig, error) {
	config := new(conclavev1.MountConfig)
	return config, fillSettings(config, given)
}

// fillSettings sets the fields of a mount's or auth method's settings.
func fillSettings(config proto.Message, given map[string]json.RawMessage) error {
	if err := engine.CheckKnown(config, given, "options"); err != nil {
		return err
	}
	fields := config.ProtoReflect().Descriptor().Fields()
	known := map[string]json.RawMessage{}
	for i := range fields.Len() {
		name := string(fields.Get(i).Name())
		value := given[name]
		isTime := name == "default_lease_ttl" || name == "max_lease_ttl"
		switch text := string(value); {
		case value == nil, text == "null", isTime && text == `""`, name == string(engine.Given):
		case isTime && text == `"system"`:
			known[name] = json.RawMessage("0")
		default:
			known[name] = value
		}
	}
	return engine.Fill(config, known)
}

// Visible are the mounts of the caller's namespace that it may know of: those that it has any right
// in, and to unauthenticated clients those that are shown to all.
func (s *Router) Visible(ctx context.Context, call *engine.Call) ([]*peerv1.MountTable_Entry, error) {
	table, err := state.Read(state.Whole(call.Tx), TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	id, from := access.CallerOf(ctx), access.CalledBy(ctx).From
	return slices.DeleteFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool {
		shown := cmp.Or(e.Config.GetListingVisibility(), e.Mount.Config.GetListingVisibility()) == "unauth"
		return !shown && (id == nil || !id.ACL.Reaches(from+e.Mount.Path, call.Now))
	}), nil
}

// outline is all that unauthenticated clients are shown of a mount.
func outline(e *peerv1.MountTable_Entry) any {
	f := formOf(e.Mount)
	return struct {
		About   string            `json:"description"`
		Options map[string]string `json:"options"`
		Type    string            `json:"type"`
	}{f.Description, f.Options, f.Type}
}

func (s *Router) listVisible(ctx context.Context, call *engine.Call, _ *conclavev1.ReadMountRequest) (*conclavev1.Json, error) {
	entries, err := s.Visible(ctx, call)
	if err != nil {
		return nil, err
	}
	secret, auth, id := map[string]any{}, map[string]any{}, access.CallerOf(ctx)
	for _, e := range entries {
		path, isMethod := strings.CutPrefix(e.Mount.Path, Auth)
		switch {
		case id == nil && isMethod:
			auth[path+"/"] = outline(e)
		case id == nil:
			secret[path+"/"] = outline(e)
		case isMethod:
			auth[path+"/"] = formOfMethod(describeMethod(e))
		default:
			secret[path+"/"] = formOf(describe(e))
		}
	}
	if id != nil {
		for _, path := range slices.Sorted(maps.Keys(s.BuiltIn)) {
			if !strings.Contains(path, "/") && id.ACL.Reaches(access.CalledBy(ctx).From+path, call.Now) {
				secret[path+"/"] = formOf(DescribeBuiltIn(path, s.BuiltIn[path]))
			}
		}
	}
	return engine.JSON(map[string]any{"auth": auth, "secret": secret})
}

// readVisible describes the mount that a path lies in, to whoever may do anything there. Clients
// ask it which version of the key-value engine they speak to.
func (s *Router) readVisible(ctx context.Context, call *engine.Call, _ *conclavev1.ReadMountRequest) (*conclavev1.Json, error) {
	// Who may do nothing there does not learn whether there is a mount.
	denied := fault.New(fault.Denied, "preflight capability check returned 403, please ensure client's policies grant access to path %q", call.Path+"/")
	id, from := access.CallerOf(ctx), access.CalledBy(ctx).From
	if id == nil {
		return nil, denied
	}
	m, rest := s.Of(state.Whole(call.Tx).View, call.Path)
	if m == nil {
		return nil, denied
	}
	path := strings.TrimSuffix(strings.TrimSuffix(call.Path, rest), "/")
	if !id.ACL.Reaches(from+path, call.Now) && !s.Received(state.Whole(call.Tx).View, id, call.Path, call.Now) {
		return nil, denied
	}
	about := DescribeBuiltIn(path, m)
	if !m.BuiltIn {
		table, err := state.Read(state.Whole(call.Tx), TablePath, new(peerv1.MountTable))
		if err != nil {
			return nil, err
		}
		for _, e := range table.Entries {
			if e.Mount.Path == path {
				about = describe(e)
			}
		}
	}
	f := formOf(about)
	f.Path = path + "/"
	return engine.JSON(f)
}
