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

// formats implements cluster.Config.Formats.
func (n *node) formats(server string) (supported, committed uint32) {
	return n.net.FormatOf(server), committedFormat(n.state.State())
}

// formatCheck returns fsm.Options.Admit. A restored disk has missed the adoption of a format, and
// learns of it only from the log or a snapshot.
func (i *identity) formatCheck(dir string) func(*fsm.State) error {
	recorded := i.Format
	if i.Raised {
		recorded = 1
	}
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
