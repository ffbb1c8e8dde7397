package kv

import (
	"github.com/conclave-secrets/conclave/engine"
)

func grants(_ engine.Tx, name string) (engine.Grants, error) {
	data, metadata := "data/"+name, "metadata/"+name
	return engine.Grants{
		Change: []engine.Permission{
			{Verb: engine.Patch, Path: data},
			{Verb: engine.Delete, Path: data},
			{Verb: engine.Delete, Path: metadata},
			{Verb: engine.Write, Path: "delete/" + name},
			{Verb: engine.Write, Path: "undelete/" + name},
			{Verb: engine.Write, Path: "destroy/" + name},
		},
		Relabel: []engine.Permission{{Verb: engine.Write, Path: metadata}, {Verb: engine.Patch, Path: metadata}},
	}, nil
}
