package kv

import (
	"errors"
	"iter"
	"slices"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindSecret},
		Scan:  engine.NamesBelow(""), Get: inventoryEntry, OpenStored: held, OpenFields: secretFields, OpenFieldsAt: fieldsAt, OpenVersions: versionFields, OpenSkim: skim,
		Labels: labelsOf,
		Describes: func(name string) engine.Permission {
			return engine.Permission{Verb: engine.Read, Path: "metadata/" + name}
		},
		Changes: func(name string) string { return "data/" + name },
		Values: &engine.Values{
			OpenValue: versionValue, OpenHidden: hiddenValue, OpenPending: pending, Generate: generate, Propose: propose, Promote: promote, End: endVersion,
			Certificate: certificateOf, WithKeyPair: withKeyPair, CopyAges: copyAges, Variables: describeVariables, PutReferences: putReferences,
			Quotings: quotings, VariableOrigins: variableOrigins, VariableSpans: variableSpans, Declarations: declarationsOf, VariableHistory: variableHistory, Annotate: annotate, SetCustom: mergeCustom, Backdate: backdate,
			PutPreview: putPreview, Writes: writesOf,
		},
		Drill: engine.Drill{Write: "data/canary", Body: `{"data": {"password": "` + engine.DrillSecret + `"}}`, Read: "data/canary"},
	}
}

// labelsOf reads the index, and so decrypts nothing.
func labelsOf(tx engine.Tx, name string) (labels engine.Labels, err error) {
	for path, x := range tx.Scan(name, "") {
		if path == name {
			labels = x.Labels()
		}
		break
	}
	return labels, nil
}

func inventoryEntry(call *engine.Call) (*engine.Entry, error) {
	e, err := traced(call)
	if errors.Is(err, engine.ErrNoSecret) || err == nil && len(e.versions) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	newest, c := e.versions[len(e.versions)-1], e.class()
	value, err := e.valueAt(len(e.versions) - 1)
	if err != nil {
		return nil, err
	}
	oldest, err := e.oldest(value)
	if err != nil {
		return nil, err
	}
	onlySettings := oldest == never
	if onlySettings {
		oldest = newest.made
	}
	newest.made = max(newest.made, oldest) // the origin of a set can be a declared setting
	// Releases up to 0.4.0 imported times in the future.
	newest.made, oldest = min(newest.made, e.updated), min(oldest, e.updated)
	out := &engine.Entry{
		Kind: engine.KindSecret, Labels: e.index.Labels(), Made: time.UnixMilli(newest.made), Expires: engine.UnixTime(e.index.Expires),
		Generation: uint64(newest.generation), Identity: strconv.AppendInt(nil, e.created, 10), Version: e.index.Version, Deleted: e.index.Gone,
		Oldest:       time.UnixMilli(oldest),
		OnlySettings: onlySettings,
		Preview:      e.index.Purge,
		Staged:       newest.by&drafted != 0,
		NotGenerable: class.NotGenerable(c, value),
		Foreign:      newest.by&generated == 0,
	}
	if e.describeIssuer(out); out.Preview {
		out.NotGenerable = errPreview.Msg
	}
	for _, v := range slices.Backward(e.versions) {
		if out.Deleted && v.kind != none && !v.gone(call.Now) {
			out.EarlierReadable, out.Oldest = true, time.UnixMilli(min(oldest, v.made)) // a deleted value replaces nothing
			if v.deleted != 0 {
				out.Recheck = time.UnixMilli(v.deleted)
			}
			break
		}
	}
	if e.derivedExpiry {
		out.Starts = engine.UnixTime(class.Starts(c, value, e.index.Expires))
	}
	if newest.by&rotated != 0 && out.Starts.Before(out.Made) { // or a late renewal would be due again immediately
		out.Starts = out.Made
	}
	return out, nil
}

func secretFields(call *engine.Call) ([]engine.Field, error) {
	e, err := open(call)
	if err != nil {
		return nil, err
	}
	for i, v := range slices.Backward(e.versions) { // destroying a version replaces nothing
		if v.kind != none {
			return e.markableFields(i)
		}
	}
	return nil, nil
}

func fieldsAt(call *engine.Call, n uint32) ([]engine.Field, error) {
	e, err := open(call)
	if err != nil {
		return nil, err
	}
	i, err := find(e.versions, e.index.Version, n)
	if err != nil {
		return nil, err
	}
	if e.versions[i].kind == none {
		return nil, e.versions[i].readable(n, call.Now)
	}
	return e.markableFields(i)
}

func versionFields(call *engine.Call) iter.Seq2[[]engine.Field, error] {
	return func(yield func([]engine.Field, error) bool) {
		e, err := open(call)
		if err != nil {
			yield(nil, err)
			return
		}
		for i, v := range slices.Backward(e.versions) {
			if v.kind != none && !yield(e.markableFields(i)) {
				return
			}
		}
	}
}

// markableFields returns the fields of a version, and the text of its references.
func (e *edit) markableFields(i int) (fields []engine.Field, err error) {
	value, stored, err := e.contentAt(i)
	if err != nil {
		return nil, err
	}
	public, declared := e.publicFields(), e.declarations()
	references, files, err := loadReferences(stored)
	annotated := func(name string) reference.Kind {
		return reference.Declared(declared[name], slices.Contains(files, name))
	}
	if e.class() == conclavev1.Class_CLASS_VARIABLES {
		fields = class.VariableFields(value, public, annotated)
	} else {
		fields = class.SecretFields(e.class(), value, public)
	}
	for _, r := range references {
		fields = append(fields, engine.Field{
			Name: r.Name, Reference: r, Secret: reference.InText(r, public.Declared(r.Name, annotated(r.Name))), Public: reference.InText(r, reference.Credential),
		})
	}
	return fields, err
}
