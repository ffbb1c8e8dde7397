// Package framework has the maps from controls to evidence items, and their thresholds. Each JSON
// file in this directory is a built-in framework, and users store others in the same form.
package framework

import (
	"cmp"
	"context"
	"embed"
	"io/fs"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/evidence/collect"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Prefix has the frameworks that users have added.
const Prefix = "core/evidence/frameworks/"

const (
	maxStored   = 16
	maxControls = 500
)

// Framework is the definition of a framework.
type Framework = conclavev1.EvidenceFramework

//go:embed *.json
var files embed.FS

func defaults() *conclavev1.EvidenceThresholds {
	const minute, day, year = 60, 24 * 60 * 60, 366 * 24 * 60 * 60
	return &conclavev1.EvidenceThresholds{
		MaxExceptionSeconds:       year,
		ScanIntervalSeconds:       7 * day,
		MinSecurityBits:           112,
		MaxKeyAgeSeconds:          2 * year,
		MaxSecretAgeSeconds:       year,
		MinPasswordLength:         12,
		MinShareThreshold:         2,
		ShareCheckIntervalSeconds: year,
		ReviewIntervalSeconds:     year,
		MaxInactiveSeconds:        90 * day,
		MaxLoginAttempts:          10,
		MinLockoutSeconds:         15 * minute,
		MinAuditRetentionSeconds:  365 * day,
		MaxDeliveryLagSeconds:     5 * minute,
		MaxClockSkewSeconds:       2,
		DrillIntervalSeconds:      year,
		BackupIntervalSeconds:     day,
		RehearsalIntervalSeconds:  year,
	}
}

// Routes manage frameworks. InUse reports whether a schedule needs one.
func Routes(inUse func(tx *state.Tx, name string) bool) []engine.Route {
	remove := func(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
		tx := state.Whole(call.Tx)
		if _, err := Load(tx, call.Path); err != nil || IsBuiltIn(call.Path) {
			return nil, cmp.Or(err, error(errBuiltIn))
		}
		if inUse(tx, call.Path) {
			return nil, fault.New(fault.Precondition, "a schedule uses the framework; run 'conclave evidence schedule delete %s' first", advice.Quote(call.Path))
		}
		tx.Delete(Prefix + call.Path)
		return in, nil
	}
	return []engine.Route{
		writeRoute(),
		engine.Handle(engine.Read, "evidence/frameworks/+", "read a framework with all its thresholds", read),
		engine.Handle(engine.Delete, "evidence/frameworks/+", "delete a framework", remove),
		engine.Handle(engine.List, "evidence/frameworks", "list the frameworks", list),
	}
}

func writeRoute() engine.Route {
	return engine.Handle(engine.Write, "evidence/frameworks/+", "add or replace a framework", write)
}

var errBuiltIn = fault.New(fault.Invalid, "a built-in framework cannot be changed or deleted; write a copy under another name")

// IsBuiltIn reports whether a framework comes with Conclave.
func IsBuiltIn(name string) bool {
	_, err := fs.Stat(files, name+".json")
	return err == nil
}

// Names returns the names of all frameworks, sorted.
func Names(root *state.View) (names []string) {
	builtIn, _ := files.ReadDir(".")
	for _, f := range builtIn {
		names = append(names, strings.TrimSuffix(f.Name(), ".json"))
	}
	for path := range root.Scan(Prefix, "") {
		names = append(names, path[len(Prefix):])
	}
	return access.Sorted(names)
}

// Load returns a framework with all thresholds set.
func Load(tx *state.Tx, name string) (*Framework, error) {
	if text, err := files.ReadFile(name + ".json"); err == nil {
		route := writeRoute()
		f, err := route.Decode(text)
		if err != nil {
			return nil, err
		}
		return withDefaults(f.(*Framework)), check(f.(*Framework))
	}
	f, err := state.Read(tx, Prefix+name, new(Framework))
	if err == nil && f.Title == "" {
		return nil, fault.New(fault.NotFound, "there is no such framework; use one of %s", strings.Join(Names(tx.View), ", "))
	}
	return withDefaults(f), err
}

func withDefaults(f *Framework) *Framework {
	all := &Framework{Thresholds: defaults()}
	proto.Merge(all, f)
	return all
}

// Thresholds lists those of a loaded framework.
func Thresholds(f *Framework) *evidencepack.Table {
	t, m := evidencepack.NewTable("thresholds", "Values", "threshold", "value"), f.Thresholds.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		field := m.Descriptor().Fields().Get(i)
		if name, isDuration := strings.CutSuffix(string(field.Name()), "_seconds"); isDuration {
			t.Add(name, span.String(time.Duration(m.Get(field).Uint())*time.Second))
		} else {
			t.Add(name, m.Get(field).String())
		}
	}
	return t
}

func check(f *Framework) error {
	if strings.TrimSpace(f.Title) == "" || len(f.Controls) == 0 || len(f.Controls) > maxControls {
		return fault.New(fault.Invalid, "a framework requires a title and 1 to %d controls", maxControls)
	}
	items := collect.Items()
	for i, c := range f.Controls {
		if err := cmp.Or(engine.CheckLine("the ID of a control", c.Id, 64), engine.CheckLine("the summary of a control", c.Summary, 256)); err != nil {
			return err
		}
		unknown := slices.ContainsFunc(c.Items, func(name string) bool { return !slices.Contains(items, name) })
		if c.Id == "" || len(c.Items) == 0 || len(c.Items) > len(items) || unknown {
			return fault.New(fault.Invalid, "control %d requires an id, and items from this list: %s", i+1, strings.Join(items, ", "))
		}
	}
	for field, value := range f.Thresholds.ProtoReflect().Range {
		if field.Kind() == protoreflect.Uint64Kind && value.Uint() > engine.Century {
			return fault.New(fault.Invalid, "%s must be at most 100 years", field.Name())
		}
	}
	return engine.CheckLine("the title", f.Title, 128)
}

func write(_ context.Context, call *engine.Call, in *Framework) (*conclavev1.Nothing, error) {
	if IsBuiltIn(strings.ToLower(call.Path)) {
		return nil, errBuiltIn
	}
	if err := cmp.Or(engine.CheckName("the name of a framework", call.Path), check(in)); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	if tx.View.RevisionOf(Prefix+call.Path) == 0 && tx.View.Count(Prefix) >= maxStored {
		return nil, fault.New(fault.Exhausted, "at most %d frameworks can be added; delete one first", maxStored)
	}
	// The defaults are stored too, so that an upgrade does not change the framework.
	return new(conclavev1.Nothing), state.Write(tx, Prefix+call.Path, withDefaults(in), 0)
}

func read(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*Framework, error) {
	return Load(state.Whole(call.Tx), call.Path)
}

func list(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.PageOfNames(in, Names(state.Whole(call.Tx).View)), nil
}
