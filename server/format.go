package server

import (
	"errors"
	"fmt"

	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

var formatRecord = fsm.Open(state.OpenFormat)

// committedFormat returns the storage format of a state. A simulated node that stands in for an
// earlier release does not notice a later format, as that release does not.
func committedFormat(s *fsm.State) uint32 {
	stored, _ := s.Get(formatRecord)
	format := state.FormatIn(stored.Value)
	if own := member.OwnFormat(); own < member.NewestFormat {
		return min(format, own)
	}
	return format
}

// formats implements cluster.Formats.
type formats struct{ node *node }

func (f formats) Of(server string) (supported, committed uint32) {
	return f.node.net.FormatOf(server), committedFormat(f.node.state.State())
}

func (formats) Oldest() uint32 { return member.OldestFormat() }

// Raise leaves an empty state to init. The record is not encrypted, so a sealed leader can write
// it.
func (f formats) Raise(s *fsm.State) (change fsm.Change, isNeeded bool) {
	change = fsm.Change{Name: formatRecord, Value: state.EncodeFormat(f.Oldest())}
	return change, state.Cluster(s) != "" && committedFormat(s) < f.Oldest()
}

func (f formats) NoteRise() error { return f.node.core.Members().NoteFormat(f.Oldest()) }

// formatCheck returns fsm.Options.Admit. A restored disk has missed the adoption of a format, and
// learns of it only from the log or a snapshot.
func (i *identity) formatCheck(dir string) func(*fsm.State) error {
	recorded := i.Format
	return func(s *fsm.State) error {
		format := committedFormat(s)
		if format <= recorded {
			return nil
		}
		recorded = format
		err := i.adopt(dir, format)
		if format > member.NewestFormat {
			return errors.Join(unsupportedFormat(format, Version), err)
		}
		return err
	}
}

// unsupportedFormat takes the version that has recorded the format.
func unsupportedFormat(format uint32, recordedBy string) error {
	needed := "version " + recordedBy + " or later"
	if recordedBy == Version {
		needed = "the version of the other nodes"
	}
	return fmt.Errorf("the data directory has format %d, but Conclave %s supports formats up to %d: install %s", format, Version, member.OwnFormat(), needed)
}
