package export

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/server/features"
)

// format changes only if a reader of earlier exports would misread a new one.
const format = 1

// Exporter reads snapshots with the routes of a core that never starts.
type Exporter struct {
	core     *core.Core
	services *core.Services
}

// New returns an exporter for one snapshot with these types of mounts.
func New(engines, methods []engine.Engine) *Exporter {
	e := new(Exporter)
	e.core = core.New(core.Config{Engines: engines, Methods: methods, Features: func(s *core.Services) core.Features {
		e.services = s
		return features.Config{}.Build(s)
	}})
	return e
}

// Item is one exported object.
type Item struct {
	Namespace string `json:"namespace"`
	Mount     string `json:"mount"`
	Type      string `json:"type"`
	Path      string `json:"path"`
	Data      any    `json:"data"`
	// Guarded means that a policy alone did not give access to it.
	Guarded bool `json:"guarded,omitempty"`
}

// Omission counts what was left out of a namespace, a mount or an item.
type Omission struct {
	Namespace string `json:"namespace"`
	Path      string `json:"path"`
	What      string `json:"what"`
	Count     int    `json:"count"`
}

// Report describes an export. It has names, but no secret values.
type Report struct {
	Cluster string     `json:"cluster_id"`
	Created time.Time  `json:"created"`
	Items   int        `json:"items"`
	Omitted []Omission `json:"omitted"`
}

// Missing returns the omitted kinds that can have secrets, without those that no export has.
func (r *Report) Missing() (kinds []string) {
	for _, kind := range []string{nonExportable, sealedNamespaces, unknown} {
		if slices.ContainsFunc(r.Omitted, func(o Omission) bool { return o.What == kind }) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

type writer struct {
	*Snapshot
	ctx     context.Context
	out     *bufio.Writer
	items   int
	omitted map[Omission]int
}

// Write writes the encrypted export. After an error, the output is not a valid age file.
func (s *Snapshot) Write(ctx context.Context, to io.Writer) (*Report, error) {
	encrypted, err := age.Encrypt(to, s.recipients...)
	if err != nil {
		return nil, err
	}
	w := &writer{Snapshot: s, ctx: ctx, out: bufio.NewWriter(encrypted), omitted: map[Omission]int{}}
	report := &Report{Cluster: s.file.Cluster, Created: s.file.Made.UTC(), Omitted: []Omission{}}
	fmt.Fprintf(w.out, `{"format":%d,"cluster_id":%q,"created":%q,"items":[`, format, report.Cluster, report.Created.Format(time.RFC3339))
	if err := w.writeNamespace(s.root(), ""); err != nil {
		return nil, err
	}
	report.Items = w.items
	for _, o := range slices.SortedFunc(maps.Keys(w.omitted), func(a, b Omission) int {
		return cmp.Or(cmp.Compare(a.What, b.What), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Path, b.Path))
	}) {
		o.Count = w.omitted[o]
		report.Omitted = append(report.Omitted, o)
	}
	omitted, err := plainjson.Marshal(report.Omitted)
	fmt.Fprintf(w.out, "\n],\"omitted\":%s}\n", omitted)
	if err := cmp.Or(err, w.out.Flush()); err != nil {
		return nil, err
	}
	return report, encrypted.Close()
}

func (w *writer) writeNamespace(v *state.View, name string) error {
	table, err := w.services.Mounts.Table(v)
	if err != nil {
		return err
	}
	r := record{writer: w, view: v, namespace: name, tx: v.Begin(false).Below("")}
	if v.Index(access.PoliciesPrefix+access.Default) == nil {
		err = r.in("sys").copyRead("policies/acl/" + access.Default)
	}
	if table.Record.Tokens != nil {
		err = cmp.Or(err, r.in("sys").copyRead("auth/token/tune"))
	}
	if err := cmp.Or(err, r.writeAll("core/", w.core.Kinds(), coreRules)); err != nil {
		return err
	}
	for _, e := range table.Record.Entries {
		m, at := table.ByPath[e.Mount.Path], e.Mount.Path
		if m == nil {
			r.omit(at, unknown)
			continue
		}
		if m.Held(v.Begin(false)) {
			r.omit(at, "revocations that a restore or a failover may have lost")
		}
		settings, rules := "mounts/"+at, engineRules
		if m.Method {
			settings, rules = at, methodRules
		}
		if err := cmp.Or(r.in("sys").copyRead(settings), r.in(at).writeAll("", m.Engine.Records, rules[m.Engine.Type])); err != nil {
			return err
		}
	}
	for stored := range v.Scan(state.NamespacesPrefix, "") {
		child := strings.TrimPrefix(stored, state.NamespacesPrefix)
		id, holders, err := w.child(v, child)
		switch inner, open := v.In(id); {
		case err != nil:
		case holders != nil:
			r.omit(child, sealedNamespaces)
		case !open:
			err = fmt.Errorf("the snapshot lacks the key of the namespace %q; use another snapshot", path.Join(name, child))
		default:
			err = w.writeNamespace(inner, path.Join(name, child))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeAll applies the rules to the records with a prefix.
func (r record) writeAll(prefix string, kinds engine.Kinds, rules rules) error {
	for r.path, r.index = range r.tx.Scan(prefix, "") {
		if r.ctx.Err() != nil {
			return errors.New("the export was interrupted")
		}
		kind := kinds.Of(r.path)
		if kind == nil || rules[kind.Pattern] == nil {
			r.omit("", unknown)
			continue
		}
		directory, _, _ := strings.Cut(kind.Pattern, "*")
		r.name = strings.TrimPrefix(r.path, directory)
		if err := rules[kind.Pattern](r); err != nil {
			return fmt.Errorf("cannot export %q: %w", path.Join(r.namespace, r.mountPath, r.path), err)
		}
	}
	return nil
}
