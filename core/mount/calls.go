package mount

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

const tuneExample = `{"default_lease_ttl": "1h", "max_lease_ttl": "24h", "description": "shop"}`

func (s *Router) routes() []engine.Route {
	move := engine.Handle(engine.Write, "remount", "move a mount or auth method to another path", s.moveMount).
		AffectingFound(impact.Relocate, movedMount).WithAccess(impact.Either)
	move.Sudo, move.Vault.Beside = true, true
	all := engine.Handle(engine.Read, "internal/ui/mounts", "list the mounts that the caller may use", s.listVisible).Returns(visibleSchema)
	one := engine.Handle(engine.Read, "internal/ui/mounts/*", "read the mount that contains a path", s.readVisible).Returns(mountSchema)
	all.Open, one.Open = true, true
	return []engine.Route{
		engine.Handle(engine.Read, "mounts", "list mounts", s.listMounts).Shaped(engine.Shape{Encode: s.encodeMounts, Response: mountsSchema}).InVault(engine.Vault{Beside: true}),
		// The settings of auth methods are here, too, for who may not make methods: without the
		// capability sudo, as with Vault.
		engine.Handle(engine.Read, "mounts/auth/*/tune", "read the settings of an auth method", s.readMethodConfig).Shaped(engine.Shape{Encode: encodeMethodConfig, Response: methodConfigSchema}).InVault(engine.Vault{Beside: true}).
			WithCounterpart("auth/*/tune"),
		engine.Handle(engine.Write, "mounts/auth/*/tune", "update the settings of an auth method", s.tuneMethod).Shaped(engine.Shape{Decode: decodeMethodConfig, Input: methodConfigInput, Example: tuneExample}).
			WithCounterpart("auth/*/tune").WithAccess(impact.Either),
		engine.Handle(engine.Read, "mounts/*/tune", "read the settings of a mount", s.readMountConfig).Shaped(engine.Shape{Encode: encodeTuned, Response: tunedSchema}).InVault(engine.Vault{Beside: true}),
		engine.Handle(engine.Write, "mounts/*/tune", "update the settings of a mount", s.tuneMount).Shaped(engine.Shape{Decode: decodeTune, Input: tuneInput, Fields: tuneFields, Example: tuneExample}).
			AffectingFound(impact.Relabel, s.tunedMount),
		engine.Handle(engine.Read, "mounts/*", "read a mount", s.readMount).Shaped(engine.Shape{Encode: encodeMount, Response: mountSchema}).InVault(engine.Vault{Beside: true}),
		engine.Handle(engine.Write, "mounts/*", "enable a secrets engine at a path", s.enableMount).Naming(namesMount).Shaped(engine.Shape{Decode: decodeEnable, Input: enableInput, Fields: enableFields, Example: `{"type": "kv", "options": {"version": "2"}}`}),
		engine.Handle(engine.Delete, "mounts/*", "disable a secrets engine and delete its data", s.disableMount).Accepts(schema.Omitting("path")).
			AffectingPath(engine.Subject{Action: impact.Destroy | impact.Relocate, Tree: true}),
		move,
		engine.Handle(engine.Read, "remount/status/*", "read the status of a mount move", s.readMove).Returns(moveSchema),
		all, one,
	}
}

func (s *Router) listMounts(_ context.Context, call *engine.Call, in *conclavev1.ListMountsRequest) (*conclavev1.ListMountsResponse, error) {
	table, err := state.Read(state.Whole(call.Tx), TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.ListMountsResponse)
	for _, e := range table.Entries {
		if !strings.HasPrefix(e.Mount.Path, Auth) {
			out.Mounts = append(out.Mounts, describeFor(call, e))
		}
	}
	out.Mounts, out.NextAfter = engine.Page(out.Mounts, in.After, in.Limit, (*conclavev1.Mount).GetPath)
	return out, nil
}

func describe(e *peerv1.MountTable_Entry) *conclavev1.Mount {
	m := proto.CloneOf(e.Mount)
	m.Accessor, m.Uuid, m.VersionOmitted = AccessorOf(e), e.Id, false
	return m
}

// describeFor shows Vault's clients only the options that were set. Terraform would plan to remove
// any other.
func describeFor(call *engine.Call, e *peerv1.MountTable_Entry) *conclavev1.Mount {
	m := describe(e)
	m.VersionOmitted = call.VaultAPI && e.Mount.VersionOmitted && m.Type == plain
	return m
}

func (s *Router) enableMount(ctx context.Context, call *engine.Call, in *conclavev1.EnableMountRequest) (*conclavev1.EnableMountResponse, error) {
	if in.Mount == nil || in.Mount.Path != "" && in.Mount.Path != call.Path {
		return nil, fault.New(fault.Invalid, "missing mount path")
	}
	m := &conclavev1.Mount{Path: call.Path, Type: in.Mount.Type, Description: in.Mount.Description, RequiredMetadata: in.Mount.RequiredMetadata}
	m.VersionOmitted = in.Mount.VersionOmitted
	if s.Engines[m.Type] == nil {
		return nil, s.noType(m.Type, false)
	}
	tx := state.Whole(call.Tx)
	if err := cmp.Or(checkRequired(m.RequiredMetadata), s.configure(m, in.Mount.Config)); err != nil {
		return nil, err
	}
	if in.Mount.Labels != nil {
		if err := s.label(m, in.Mount.Labels); err != nil {
			return nil, err
		}
	}
	if err := s.checkMountPath(tx, m.Path); err != nil {
		return nil, err
	}
	entry, err := s.newEntry(ctx, call, m)
	if err != nil {
		return nil, err
	}
	if added := s.mounted(tx.View, entry); added.Authority() != nil {
		added.Release(tx)
	}
	return &conclavev1.EnableMountResponse{}, addNew(ctx, call, entry)
}

// checkMountPath refuses paths that belong to the cluster or to a namespace in this one.
func (s *Router) checkMountPath(tx *state.Tx, path string) error {
	first, _, _ := strings.Cut(path, "/")
	if len(path) > MaxPath || path == "" || first == "auth" || s.BuiltIn[first] != nil || strings.HasSuffix(path, "/tune") {
		return fault.New(fault.Invalid, `a mount path must be at most 128 bytes, and cannot end with "tune" or start with auth, `+
			"cubbyhole, identity or sys; for auth methods, use 'conclave auth enable'")
	}
	if err := engine.CheckPlainPath(path); err != nil {
		return err
	}
	if _, ok, err := tx.Get(state.NamespacesPrefix + first); ok || err != nil {
		return fault.Wrap(err, fault.AlreadyExists, "the path is inside the namespace %s; enable the mount in that namespace", first)
	}
	return nil
}

func addMount(tx *state.Tx, added *peerv1.MountTable_Entry) error {
	table, err := state.Read(tx, TablePath, new(peerv1.MountTable))
	if err != nil {
		return err
	}
	path := added.Mount.Path
	for _, e := range table.Entries {
		if e.Mount.Path == path || strings.HasPrefix(e.Mount.Path, path+"/") || strings.HasPrefix(path, e.Mount.Path+"/") {
			return fault.New(fault.AlreadyExists, "path is already in use: it overlaps the mount %s", e.Mount.Path)
		}
	}
	table.Entries = append(table.Entries, added)
	slices.SortFunc(table.Entries, func(a, b *peerv1.MountTable_Entry) int { return strings.Compare(a.Mount.Path, b.Mount.Path) })
	return state.Write(tx, TablePath, table, 0)
}

func typesOf(engines []engine.Engine) string {
	var types []string
	for _, e := range engines {
		types = append(types, e.Type)
	}
	return strings.Join(types, ", ")
}

// mountAt finds a mount of a secret engine.
func mountAt(tx *state.Tx, path string) (*peerv1.MountTable, *peerv1.MountTable_Entry, error) {
	table, err := state.Read(tx, TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, nil, err
	}
	for _, e := range table.Entries {
		if e.Mount.Path == path && !strings.HasPrefix(path, Auth) {
			return table, e, nil
		}
	}
	return nil, nil, fault.New(fault.NotFound, "there is no mount at this path; see 'conclave mount list'")
}

// disableMount takes the mount out of the table. From then on nothing reaches its records; the job
// "sweep" removes them.
func (s *Router) disableMount(_ context.Context, call *engine.Call, _ *conclavev1.DisableMountRequest) (*conclavev1.DisableMountResponse, error) {
	switch {
	case s.BuiltIn[call.Path] != nil:
		return nil, fault.New(fault.Invalid, "cannot unmount %s/: it is built in", call.Path)
	case strings.HasPrefix(call.Path, Auth):
		return nil, fault.New(fault.Invalid, "cannot unmount %s/: auth methods are removed at sys/%[1]s", call.Path)
	}
	tx := state.Whole(call.Tx)
	table, gone, err := mountAt(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if err := s.keepRevocations(call); err != nil {
		return nil, err
	}
	if Promises(tx, gone.Id+"/") {
		table.Removed = append(table.Removed, gone)
		Revoke(tx, gone.Id+"/")
		if !tx.View.OnHold(gone.Id+"/", "") {
			call.Warn("The mount is disabled. Its leases are being revoked in the background")
		}
	}
	if tx.View.RevisionOf(completePrefix+gone.Id) != 0 {
		tx.Delete(completePrefix + gone.Id)
	}
	table.Entries = slices.DeleteFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool { return e == gone })
	return &conclavev1.DisableMountResponse{}, state.Write(tx, TablePath, table, 0)
}

// namesMount stands in for readMount, whose error for a missing mount is not of the kind NotFound.
func namesMount(call *engine.Call, _ proto.Message) (bool, error) {
	_, _, err := mountAt(state.Whole(call.Tx), call.Path)
	if fault.Is(err, fault.NotFound) {
		return false, nil
	}
	return true, err
}

func (s *Router) readMount(_ context.Context, call *engine.Call, _ *conclavev1.ReadMountRequest) (*conclavev1.Mount, error) {
	if m := s.BuiltIn[call.Path]; m != nil {
		return DescribeBuiltIn(call.Path, m), nil
	}
	_, e, err := mountAt(state.Whole(call.Tx), call.Path)
	if fault.Is(err, fault.NotFound) { // no 404, and clients know it by these words
		return nil, fault.New(fault.Invalid, "No secret engine mount at %s/", call.Path)
	}
	if err != nil {
		return nil, err
	}
	return describeFor(call, e), nil
}

func (s *Router) readMountConfig(ctx context.Context, call *engine.Call, in *conclavev1.ReadMountRequest) (*conclavev1.TuneMountRequest, error) {
	m, err := s.readMount(ctx, call, in)
	if err != nil {
		return nil, err
	}
	if m.Config == nil {
		m.Config = new(conclavev1.MountConfig)
	}
	m.Config.Description = m.Description
	return &conclavev1.TuneMountRequest{Config: m.Config, Type: m.Type}, nil
}

// tunedMount includes the mount's secrets if it is upgraded, because that changes their API paths.
func (s *Router) tunedMount(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
	m, _ := s.Of(state.Whole(call.Tx).View, call.Path)
	kind := input.(*conclavev1.TuneMountRequest).Type
	return []engine.Subject{{Action: impact.Relabel, Path: call.Path, Tree: m != nil && kind != "" && kind != m.Engine.Type}}, nil
}

func (s *Router) tuneMount(ctx context.Context, call *engine.Call, in *conclavev1.TuneMountRequest) (*conclavev1.EnableMountResponse, error) {
	tx := state.Whole(call.Tx)
	table, e, err := mountAt(tx, call.Path)
	if err != nil {
		return nil, err
	}
	e.Mount.VersionOmitted = e.Mount.VersionOmitted && in.Type == ""
	if in.Type != "" && in.Type != e.Mount.Type {
		if err := s.upgrade(ctx, call, e, in.Type); err != nil {
			return nil, err
		}
	}
	if err := cmp.Or(s.configure(e.Mount, in.Config), checkSystemTTLs(in.Config)); err != nil {
		return nil, err
	}
	return new(conclavev1.EnableMountResponse), state.Write(tx, TablePath, table, 0)
}

// checkTTLs refuses a default TTL that no lease or token would get. Settings that were stored with
// one are judged when a time next changes.
func checkTTLs(before, after *conclavev1.MountConfig) error {
	usual, most := after.GetDefaultLeaseTtl(), after.GetMaxLeaseTtl()
	if usual == before.GetDefaultLeaseTtl() && most == before.GetMaxLeaseTtl() {
		return nil
	}
	if most = cmp.Or(EffectiveMax(after), usualLease); usual > most && usual != after.GetSystemDefaultLeaseTtl() && usual != usualLease { // reads show that for "not set", and tools write it back
		return fault.New(fault.Invalid, "default_lease_ttl is greater than max_lease_ttl, which is %s; lower default_lease_ttl or raise max_lease_ttl",
			span.String(time.Duration(most)*time.Second))
	}
	return nil
}

// configure changes the settings of a mount.
func (s *Router) configure(m *conclavev1.Mount, change *conclavev1.MountConfig) error {
	config := &conclavev1.MountConfig{}
	if m.Config != nil {
		config = proto.CloneOf(m.Config)
	}
	config.Description = m.Description
	if change != nil {
		engine.Update(config, change)
	}
	if err := checkTTLs(m.Config, config); err != nil {
		return err
	}
	m.Description, config.Description = config.Description, ""
	if m.Config = config; proto.Size(config) == 0 {
		m.Config = nil
	}
	switch {
	case max(config.DefaultLeaseTtl, config.MaxLeaseTtl) > engine.Century:
		return fault.New(fault.Invalid, "a duration must be at most 100 years")
	case !slices.Contains([]string{"", "hidden", "unauth"}, config.ListingVisibility):
		return fault.New(fault.Invalid, `listing_visibility must be "hidden" or "unauth"`)
	case proto.Size(config) > 8<<10:
		return fault.New(fault.Invalid, "the mount settings must be at most 8 KiB")
	}
	return engine.CheckLine("a description", m.Description, 512)
}

func movedMount(_ *engine.Call, input proto.Message) ([]engine.Subject, error) {
	from := strings.Trim(input.(*conclavev1.MoveMountRequest).From, "/")
	return []engine.Subject{{Action: impact.Relocate, Path: from, Tree: from != ""}}, nil
}

// moveMount changes the path of a mount and nothing else: its records lie below its id. Policies
// speak of paths, and are not changed.
func (s *Router) moveMount(_ context.Context, call *engine.Call, in *conclavev1.MoveMountRequest) (*conclavev1.MoveMountResponse, error) {
	from, to := strings.Trim(in.From, "/"), strings.Trim(in.To, "/")
	tx := state.Whole(call.Tx)
	table, err := state.Read(tx, TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool { return e.Mount.Path == from })
	if i < 0 {
		return nil, fault.New(fault.Invalid, "no matching mount at the source path; see 'conclave mount list'")
	}
	method := strings.HasPrefix(from, Auth)
	if method != strings.HasPrefix(to, Auth) {
		return nil, fault.New(fault.Invalid, "a mount cannot be moved into or out of auth/")
	}
	if method {
		err = s.checkMethodPath(strings.TrimPrefix(to, Auth))
	} else {
		err = s.checkMountPath(tx, to)
	}
	if err != nil {
		return nil, err
	}
	moved := table.Entries[i]
	moved.Mount.Path = to
	table.Entries = slices.Delete(table.Entries, i, i+1)
	if err := state.Write(tx, TablePath, table, 0); err != nil {
		return nil, err
	}
	return &conclavev1.MoveMountResponse{MigrationId: hex.EncodeToString([]byte(from + "\n" + to))}, addMount(tx, moved)
}

// readMove answers for every move that was named, as none is answered before it is done. Its name
// is the two paths.
func (s *Router) readMove(_ context.Context, call *engine.Call, _ *conclavev1.ReadMountRequest) (*conclavev1.Json, error) {
	paths, err := hex.DecodeString(call.Path)
	from, to, ok := strings.Cut(string(paths), "\n")
	if err != nil || !ok {
		return nil, fault.New(fault.NotFound, "there is no mount move with this ID")
	}
	type info struct {
		Source string `json:"source_mount"`
		Target string `json:"target_mount"`
		Status string `json:"status"`
	}
	return engine.JSON(struct {
		ID   string `json:"migration_id"`
		Info info   `json:"migration_info"`
	}{call.Path, info{from, to, "success"}})
}
