package vaultimport

import (
	"context"
	"encoding/json"
)

// Snapshot is an opened Raft snapshot of the source.
type Snapshot struct{}

func (i *importer) checkSnapshot(context.Context) error           { return nil }
func (i *importer) fromSnapshot(context.Context) error            { return nil }
func (s *Snapshot) version(_, _ string, _ uint32) json.RawMessage { return nil }
