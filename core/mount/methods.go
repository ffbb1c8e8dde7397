package mount

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Router) methodRoutes() []engine.Route {
	routes := []engine.Route{
		engine.Handle(engine.Read, "auth/*/tune", "read the settings of an auth method", s.readMethodConfig).Shaped(engine.Shape{Encode: encodeMethodConfig, Response: methodConfigSchema}).InVault(engine.Vault{Also: []engine.Spelling{{Pattern: "mounts/auth/*/tune", WithoutSudo: true}}, Beside: true}),
		engine.Handle(engine.Write, "auth/*/tune", "update the settings of an auth method", s.tuneMethod).Shaped(engine.Shape{Decode: decodeMethodConfig, Input: methodConfigInput, Example: tuneExample}).InVault(engine.Vault{Also: []engine.Spelling{{Pattern: "mounts/auth/*/tune", WithoutSudo: true}}}).
			WithAccess(impact.Either),
		engine.Handle(engine.Read, "auth/*", "read an auth method", s.readMethod).Shaped(engine.Shape{Encode: encodeMethod, Response: methodSchema}).InVault(engine.Vault{Also: []engine.Spelling{{Pattern: "mounts/auth/*", WithoutSudo: true}}, Beside: true}),
		engine.Handle(engine.Write, "auth/*", "enable an auth method at a path", s.enableMethod).Shaped(engine.Shape{Decode: decodeEnableMethod, Input: enableMethodInput, Fields: enableFields, Example: `{"type": "userpass"}`}).
			WithAccess(impact.Either).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.Delete, "auth/*", "disable an auth method and delete its data", s.disableMethod).WithAccess(impact.Either),
	}
	for i := range routes {
		routes[i].Sudo = true
	}
	return append([]engine.Route{
		engine.Handle(engine.Read, "auth", "list auth methods", s.listMethods).Shaped(engine.Shape{Encode: s.encodeMethods, Response: methodsSchema}).InVault(engine.Vault{Beside: true}),
	}, routes...)
}

func (s *Router) enableMethod(ctx context.Context, call *engine.Call, in *conclavev1.EnableAuthMethodRequest) (*conclavev1.AuthMethodEmpty, error) {
	if s.Methods[in.Type] == nil {
		return nil, s.noType(in.Type, true)
	}
	if err := s.checkMethodPath(call.Path); err != nil {
		return nil, err
	}
	config := new(conclavev1.AuthMethodConfig)
	if in.Config != nil {
		engine.Update(config, in.Config)
	}
	m := &conclavev1.Mount{Path: Auth + call.Path, Type: in.Type, Description: in.Description}
	if m.Description == "" {
		m.Description = config.Description
	}
	config.Description = ""
	if err := cmp.Or(checkMethod(m, config), checkTTLs(nil, mountConfigOf(config))); err != nil {
		return nil, err
	}
	entry, err := s.newEntry(ctx, call, m)
	if err != nil {
		return nil, err
	}
	entry.Config = config
	return new(conclavev1.AuthMethodEmpty), addNew(ctx, call, entry)
}

func (s *Router) checkMethodPath(path string) error {
	first, _, _ := strings.Cut(path, "/")
	if len(path) > 128 || path == "" || strings.HasSuffix(path, "/tune") || s.BuiltIn[Auth+first] != nil {
		return fault.New(fault.Invalid, `an auth method path must be at most 128 bytes, and cannot end with "/tune" or be "token" or below it`)
	}
	return engine.CheckPlainPath(path)
}

func checkMethod(m *conclavev1.Mount, c *conclavev1.AuthMethodConfig) error {
	l := c.GetUserLockoutConfig()
	if max(c.DefaultLeaseTtl, c.MaxLeaseTtl, l.GetLockoutDuration(), l.GetLockoutCounterResetDuration()) > engine.Century {
		return fault.New(fault.Invalid, "a duration must be at most 100 years")
	}
	if !slices.Contains([]string{"", "default-service", "default-batch", "service", "batch"}, c.TokenType) {
		return fault.New(fault.Invalid, "token_type must be default-service, default-batch, service or batch")
	}
	if !slices.Contains([]string{"", "hidden", "unauth"}, c.ListingVisibility) {
		return fault.New(fault.Invalid, `listing_visibility must be "hidden" or "unauth"`)
	}
	if err := engine.CheckLine("imported_from", c.ImportedFrom, 256); err != nil {
		return err
	}
	return engine.CheckLine("a description", m.Description, 512)
}

func (s *Router) tuneMethod(_ context.Context, call *engine.Call, in *conclavev1.AuthMethodConfig) (*conclavev1.AuthMethodEmpty, error) {
	tx := state.Whole(call.Tx)
	table, e, err := s.tunableAt(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if e.Config == nil {
		e.Config = new(conclavev1.AuthMethodConfig)
	}
	e.Config.Description = e.Mount.Description
	before := mountConfigOf(e.Config)
	engine.Update(e.Config, in)
	e.Mount.Description, e.Config.Description = e.Config.Description, ""
	if err := cmp.Or(checkMethod(e.Mount, e.Config), checkTTLs(before, mountConfigOf(e.Config)), checkSystemTTLs(in), checkTokenSettings(table.Tokens)); err != nil {
		return nil, err
	}
	return new(conclavev1.AuthMethodEmpty), state.Write(tx, TablePath, table, 0)
}

func methodAt(tx *state.Tx, path string) (*peerv1.MountTable, *peerv1.MountTable_Entry, error) {
	table, err := state.Read(tx, TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, nil, err
	}
	for _, e := range table.Entries {
		if e.Mount.Path == Auth+path {
			return table, e, nil
		}
	}
	return nil, nil, fault.New(fault.NotFound, "there is no auth method at this path; see 'conclave read sys/auth'")
}

func (s *Router) disableMethod(_ context.Context, call *engine.Call, _ *conclavev1.AuthMethodRequest) (*conclavev1.AuthMethodEmpty, error) {
	if s.BuiltIn[Auth+call.Path] != nil {
		return nil, fault.New(fault.Invalid, "the auth method %s/ cannot be disabled: it is built in", call.Path)
	}
	tx := state.Whole(call.Tx)
	table, gone, err := methodAt(tx, call.Path)
	if err != nil {
		return nil, err
	}
	table.Entries = slices.DeleteFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool { return e == gone })
	return new(conclavev1.AuthMethodEmpty), state.Write(tx, TablePath, table, 0)
}

func (s *Router) readMethod(_ context.Context, call *engine.Call, _ *conclavev1.AuthMethodRequest) (*conclavev1.AuthMethod, error) {
	_, e, err := methodAt(state.Whole(call.Tx), call.Path)
	if err != nil {
		return nil, err
	}
	return describeMethod(e), nil
}

func (s *Router) readMethodConfig(_ context.Context, call *engine.Call, _ *conclavev1.AuthMethodRequest) (*conclavev1.AuthMethodConfig, error) {
	_, e, err := s.tunableAt(state.Whole(call.Tx), call.Path)
	if err != nil {
		return nil, err
	}
	config := cmp.Or(e.Config, new(conclavev1.AuthMethodConfig))
	config.Description = e.Mount.Description
	return config, nil
}

func (s *Router) listMethods(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.AuthMethods, error) {
	table, err := state.Read(state.Whole(call.Tx), TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.AuthMethods{TokenConfig: table.Tokens}
	for _, e := range table.Entries {
		if strings.HasPrefix(e.Mount.Path, Auth) {
			out.Methods = append(out.Methods, describeMethod(e))
		}
	}
	out.Methods, out.NextAfter = engine.Page(out.Methods, in.After, in.Limit, (*conclavev1.AuthMethod).GetPath)
	return out, nil
}

func describeMethod(e *peerv1.MountTable_Entry) *conclavev1.AuthMethod {
	config := e.Config
	if config == nil {
		config = new(conclavev1.AuthMethodConfig)
	}
	config.Description = e.Mount.Description
	return &conclavev1.AuthMethod{
		Path: strings.TrimPrefix(e.Mount.Path, Auth), Type: e.Mount.Type, Description: e.Mount.Description, Accessor: AccessorOf(e), Config: config, Uuid: e.Id,
	}
}

// garbage finds the records that mounts have no use for any more.
func (s *Router) garbage(v *state.View, now time.Time) (found []string) {
	table, err := s.Table(v)
	if err != nil {
		return nil
	}
	for _, m := range table.ByPath {
		if m.Engine.Tidy == nil {
			continue
		}
		for path := range m.Engine.Tidy(v.Begin(false).Below(m.Prefix), now) {
			if found = append(found, m.Prefix+path); len(found) > state.Piece {
				return found
			}
		}
	}
	return found
}
