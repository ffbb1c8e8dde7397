package mount

import (
	"cmp"
	"encoding/json"
	"maps"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// How Vault shows auth methods and takes them: like mounts, with settings of their own.

type methodForm struct {
	mountForm
	Config methodConfigForm `json:"config"`
}

type methodConfigForm struct {
	leasesForm
	TokenType    string       `json:"token_type"`
	UserLockout  *lockoutForm `json:"user_lockout_config,omitempty"`
	ImportedFrom string       `json:"imported_from,omitempty"`
}

type lockoutForm struct {
	Threshold    uint32 `json:"user_lockout_threshold"`
	Duration     uint64 `json:"user_lockout_duration"`
	CounterReset uint64 `json:"user_lockout_counter_reset_duration"`
	Disable      bool   `json:"user_lockout_disable"`
}

func formOfMethod(m *conclavev1.AuthMethod) *methodForm {
	c := m.Config
	if c == nil {
		c = new(conclavev1.AuthMethodConfig)
	}
	about := formOf(&conclavev1.Mount{Type: m.Type, Description: m.Description, Accessor: m.Accessor, Uuid: m.Uuid, Config: mountConfigOf(c)})
	return &methodForm{*about, formOfMethodConfig(c)}
}

// mountConfigOf are the settings that auth methods have in common with other mounts.
func mountConfigOf(c *conclavev1.AuthMethodConfig) *conclavev1.MountConfig {
	return &conclavev1.MountConfig{
		DefaultLeaseTtl: c.DefaultLeaseTtl, MaxLeaseTtl: c.MaxLeaseTtl, ListingVisibility: c.ListingVisibility, ForceNoCache: c.ForceNoCache,
		SystemDefaultLeaseTtl: c.SystemDefaultLeaseTtl, SystemMaxLeaseTtl: c.SystemMaxLeaseTtl,
		Local: c.Local, SealWrap: c.SealWrap, ExternalEntropyAccess: c.ExternalEntropyAccess,
		AuditNonHmacRequestKeys: c.AuditNonHmacRequestKeys, AuditNonHmacResponseKeys: c.AuditNonHmacResponseKeys,
		PassthroughRequestHeaders: c.PassthroughRequestHeaders, AllowedResponseHeaders: c.AllowedResponseHeaders,
	}
}

func formOfMethodConfig(c *conclavev1.AuthMethodConfig) methodConfigForm {
	f := methodConfigForm{leasesForm: leasesOf(mountConfigOf(c)), TokenType: cmp.Or(c.TokenType, "default-service"), ImportedFrom: c.ImportedFrom}
	if l := c.UserLockoutConfig; l != nil {
		f.UserLockout = &lockoutForm{l.LockoutThreshold, l.LockoutDuration, l.LockoutCounterResetDuration, l.LockoutDisable}
	}
	return f
}

func encodeMethod(m proto.Message) ([]byte, error) {
	return json.Marshal(formOfMethod(m.(*conclavev1.AuthMethod)))
}

// encodeMethods adds the method that nobody enables: tokens.
func (s *Router) encodeMethods(m proto.Message) ([]byte, error) {
	const token = "token"
	about := DescribeBuiltIn(Auth+token, s.BuiltIn[Auth+token])
	all := map[string]*methodForm{token + "/": formOfMethod(&conclavev1.AuthMethod{
		Type: token, Description: about.Description, Accessor: "auth_" + about.Accessor, Uuid: about.Uuid, Config: m.(*conclavev1.AuthMethods).TokenConfig,
	})}
	for _, m := range m.(*conclavev1.AuthMethods).Methods {
		all[m.Path+"/"] = formOfMethod(m)
	}
	return json.Marshal(all)
}

func encodeMethodConfig(m proto.Message) ([]byte, error) {
	c := m.(*conclavev1.AuthMethodConfig)
	f := struct {
		Description string `json:"description"`
		methodConfigForm
		*lockoutForm
	}{Description: c.Description, methodConfigForm: formOfMethodConfig(c)}
	f.lockoutForm, f.UserLockout = f.UserLockout, nil // here its fields stand among the others
	f.DefaultLeaseTTL, f.MaxLeaseTTL = cmp.Or(EffectiveDefault(c), usualLease), cmp.Or(EffectiveMax(c), usualLease)
	return json.Marshal(f)
}

func decodeEnableMethod(text []byte) (proto.Message, error) {
	in, err := readEnabled(new(conclavev1.AuthMethod), text, `{"type": "approle"}`)
	if err != nil {
		return nil, err
	}
	config, err := methodConfigOf(in.config)
	return &conclavev1.EnableAuthMethodRequest{Type: in.mount.Type, Description: in.mount.Description, Config: config}, err
}

func decodeMethodConfig(text []byte) (proto.Message, error) {
	in, err := engine.Object(text)
	if err != nil {
		return nil, err
	}
	return methodConfigOf(in)
}

func methodConfigOf(given map[string]json.RawMessage) (*conclavev1.AuthMethodConfig, error) {
	config := new(conclavev1.AuthMethodConfig)
	const all, whole, short = "user_lockout_config", "lockout_counter_reset_duration", "lockout_counter_reset"
	inner, err := engine.Pairs(all, given[all])
	if err != nil {
		return config, err
	}
	lockout := map[string]json.RawMessage{}
	maps.Copy(lockout, inner)
	for name, value := range given { // in the form that is read
		if one, ok := strings.CutPrefix(name, "user_"); ok && name != all && strings.HasPrefix(one, "lockout_") {
			lockout[one] = value
			delete(given, name)
		}
	}
	if lockout[short] != nil {
		lockout[whole] = lockout[short]
		delete(lockout, short)
	}
	if len(lockout) > 0 {
		given[all], _ = json.Marshal(lockout) // what was JSON is JSON
	}
	return config, fillSettings(config, given)
}
