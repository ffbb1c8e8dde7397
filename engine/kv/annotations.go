package kv

import (
	"cmp"
	"maps"
	"path"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Limits of one note, and of all notes and declarations of a secret, in bytes.
const (
	maxNote        = 256
	maxAnnotations = 256 << 10
)

func checkAnnotation(in *conclavev1.AnnotateVariableRequest) error {
	switch kind := in.GetDeclared(); {
	case in.Note == nil && in.Declared == nil:
		return fault.New(fault.Invalid, "specify note or declared")
	case kind != "" && kind != "setting" && kind != "credential":
		return fault.New(fault.Invalid, "declared must be setting, credential or empty")
	}
	return engine.CheckLine("the note", in.GetNote(), maxNote)
}

func annotate(call *engine.Call, all ...*conclavev1.AnnotateVariableRequest) error {
	notes, declared := map[string]string{}, map[string]string{}
	for _, in := range all {
		if err := checkAnnotation(in); err != nil {
			return err
		}
		if in.Note != nil {
			notes[in.Variable] = *in.Note
		}
		if in.Declared != nil {
			declared[in.Variable] = *in.Declared
		}
	}
	e, err := logged(call)
	if err != nil {
		return err
	}
	current := e.log.current()
	for _, in := range all {
		if _, exists := current[in.Variable]; !exists {
			return fault.New(fault.NotFound, "there is no variable %.80q; see '%s'", in.Variable, advice.ForApp(path.Dir(call.Path)).Command("env list"))
		}
	}
	known := e.log.timelines() // a rollback brings a removed variable back with its note
	update := func(stored *[]byte, changed map[string]string) error {
		before, err := decodeCustom(*stored)
		texts := map[string]string{}
		maps.Copy(texts, before.GetFields())
		maps.Copy(texts, changed)
		maps.DeleteFunc(texts, func(name, text string) bool { return text == "" || known[name] == nil })
		*stored = encodeCustom(texts)
		return err
	}
	if err := cmp.Or(update(&e.notes, notes), update(&e.declared, declared)); err != nil {
		return err
	}
	if len(e.notes)+len(e.declared) > maxAnnotations {
		return fault.New(fault.Invalid, "the notes of an environment are limited to %d KiB in total; remove some", maxAnnotations>>10)
	}
	e.save()
	return nil
}

func (s *secret) addAnnotations(all []*conclavev1.VariableInfo) error {
	notes, err := decodeCustom(s.notes)
	declared := s.declarations()
	for _, v := range all {
		v.Note, v.Declared = present(new(notes.GetFields()[v.Name])), present(new(declared[v.Name]))
	}
	return err
}

// declarations returns "setting" or "credential" for each variable whose kind was declared.
func (s *secret) declarations() map[string]string {
	declared, _ := decodeCustom(s.declared) // annotate reports damage
	return declared.GetFields()
}

func declarationsOf(call *engine.Call) (map[string]string, error) {
	e, err := open(call)
	if err != nil {
		return nil, err
	}
	return e.declarations(), nil
}
