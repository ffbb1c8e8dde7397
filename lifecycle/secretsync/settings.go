package secretsync

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

// maxSyncs bounds those of a namespace.
const maxSyncs = 100

// commonSettings apply to every store.
var commonSettings = []string{"store", "secret", "ca", "allow_loopback"}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// propose returns the sync that a write of the settings would store.
func (s *Store) propose(ctx context.Context, call *engine.Call, in *conclavev1.SecretSync) (Sync, error) {
	tx := state.Whole(call.Tx)
	y := Sync{Name: call.Path, SyncRecord: &peerv1.SyncRecord{Settings: proto.CloneOf(in), Salt: []byte(rand.Text()), Checked: call.Now.Unix()}}
	if err := cmp.Or(engine.CheckName("the name of a sync", y.Name), checkSelection(in)); err != nil {
		return y, err
	}
	if err := cmp.Or(s.checkDestination(call, y), s.locateSource(tx.View, y), s.adoptCaller(ctx, call, y)); err != nil {
		return y, err
	}
	// A sync that is removed and added again recognizes its copies, also the deleted ones.
	y.Owner = copies.Digest(state.Cluster(s.Host.State()), tx.View.Namespace(), y.Name, y.Mount, y.Directory, in.Environment, y.Location(), in.Prefix)
	y.previewing = in.TakeOver != ""
	before, err := load(tx, y.Name)
	switch {
	case err == errNone && tx.View.Count(copies.SyncsPrefix) >= maxSyncs:
		return y, fault.New(fault.Exhausted, "a namespace can have at most %d syncs", maxSyncs)
	case err == errNone:
		return y, nil
	case err != nil:
		return y, err
	case before.layout() != y.layout():
		return y, fault.New(fault.Precondition, "the path, environment, location, prefix and fields of a sync cannot be changed; remove the sync, or add another")
	}
	y.Owner, y.Salt, y.Paused, y.Checked = before.Owner, before.Salt, before.Paused, 0
	return y, nil
}

// layout is what determines the set of copies.
func (y Sync) layout() string {
	in := y.Settings
	return copies.Digest(y.Mount, y.Directory, in.Environment, in.Destination.Store, y.Location(), in.Prefix, in.Field, strconv.FormatBool(in.PerField))
}

func checkSelection(in *conclavev1.SecretSync) error {
	switch {
	case in.Environment == "":
		return invalid("environment is required, because a sync copies only the secrets of one environment")
	case in.PerField && in.Field != "":
		return invalid("specify field or per_field, not both")
	}
	return cmp.Or(
		engine.CheckLine("path", in.Path, 1024), engine.CheckLine("environment", in.Environment, 128),
		engine.CheckLine("prefix", in.Prefix, 256), engine.CheckLine("field", in.Field, 256),
	)
}

func (s *Store) locateSource(v *state.View, y Sync) error {
	path := strings.Trim(strings.TrimSuffix(y.Settings.Path, "/*"), "/")
	m, directory := s.Mounts.Of(v, path)
	if !isKV(m) || strings.Contains(directory, "*") {
		return invalid("path must be a KV mount, or a directory or secret in one, such as secret/app; see 'conclave mount list'")
	}
	y.Mount, y.Directory = m.Prefix, directory
	return nil
}

func isKV(m *mount.Mount) bool {
	return m != nil && m.Secrets() && m.Engine.Credentials != nil && slices.Contains(m.Engine.Credentials.Kinds, engine.KindSecret)
}

func (s *Store) checkDestination(call *engine.Call, y Sync) error {
	d, v := y.Settings.Destination, state.Whole(call.Tx).View
	kind := kinds[d.GetStore()]
	if kind == nil {
		return invalid("the store of the destination must be one of %s", strings.Join(slices.Sorted(maps.Keys(kinds)), ", "))
	}
	d.Url = strings.TrimRight(d.Url, "/")
	if err := cmp.Or(engine.CheckLoopback(call, d.AllowLoopback), checkFields(kind, d), s.checkCredential(v, y)); err != nil {
		return err
	}
	if _, err := kind.Locate(d); err != nil {
		return err
	}
	if err := kind.Check(y.probeName(), content.Value{Data: []byte("probe")}); err != nil {
		return invalid("the prefix is not valid: %s", err)
	}
	_, err := s.connect(v.Namespace(), y)
	return err
}

// probeName is a name that is only read.
func (y Sync) probeName() string { return y.kind().Name(y.Settings.Prefix + "conclave") }

func checkFields(kind *destination.Kind, d *conclavev1.SyncDestination) error {
	m, known := d.ProtoReflect(), slices.Concat(commonSettings, kind.Required, kind.Optional)
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch name := string(f.Name()); {
		case !m.Has(f) && slices.Contains(kind.Required, name):
			return invalid("the store %s requires %s", d.Store, name)
		case m.Has(f) && !slices.Contains(known, name):
			return invalid("%s does not apply to the store %s", name, d.Store)
		case name != "ca" && !f.IsMap():
			if err := engine.CheckLine(name, m.Get(f).String(), 2048); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkCredential requires the credential with every write. A stored one could belong to the
// account of a former author.
func (s *Store) checkCredential(v *state.View, y Sync) (err error) {
	d := y.Settings.Destination
	given := slices.DeleteFunc([]bool{d.Secret != "", d.IdentityToken, d.TokenFile != ""}, func(set bool) bool { return !set })
	switch {
	case len(given) != 1:
		return invalid("specify exactly one of secret, identity_token and token_file; a sync never uses the node's own cloud identity implicitly")
	case d.IdentityToken:
		_, _, err = idtoken.FederatedIdentity(v, y.client())
	case d.TokenFile != "" && v.Namespace() != "":
		return invalid("only the root namespace can use token_file; use identity_token")
	case d.TokenFile != "":
		_, err = s.tokenFile(d)
	}
	return err
}

// review rejects settings whose author may read nothing, or that give two copies the same name.
func (c *scope) review() (*survey, error) {
	found, err := c.survey()
	switch {
	case err != nil:
		return nil, err
	case found.denied():
		return nil, fault.New(fault.Denied, "permission denied: a sync reads with your permissions, and you may read none of the selected secrets")
	case c.tx.View.Index(copies.SyncsPrefix+c.Name) != nil: // a later collision must not block new credentials
		return found, nil
	}
	sources := map[string]string{}
	for _, name := range found.selected {
		tasks, err := c.tasks(name)
		if err == nil {
			err = c.checkFormerFields(name, tasks)
		}
		if err != nil {
			return nil, err
		}
		for _, t := range tasks {
			key, source := c.namePath(t.Name), strings.TrimSuffix(t.path+"#"+t.Field, "#")
			if t.value == nil {
				continue
			}
			if other, taken := sources[key]; taken {
				return nil, invalid("%q and %q would both be named %q in the store; rename one of them", other, source, t.Name)
			}
			sources[key] = source
		}
	}
	return found, nil
}

// checkFormerFields rejects field settings that would overwrite the copy that a removed sync made
// of other fields. Its readers expect those.
func (c *scope) checkFormerFields(name string, tasks []*task) error {
	records, err := copies.RecordsOf(c.tx, c.Mount+name)
	for _, r := range records {
		replaces := func(t *task) bool { return t.Name == r.Name && t.ID != r.ID }
		if r.Exists && c.created(r) && slices.ContainsFunc(tasks, replaces) {
			return fault.New(fault.Precondition, "a removed sync created %s with other field settings; choose another prefix, "+
				"or run 'conclave sync forget %s' to let this sync overwrite it", r.Place(), advice.Quote(r.ID))
		}
	}
	return err
}
