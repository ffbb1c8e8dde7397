package variables

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// RunningLeaks says which programs of an app run with a marked value.
type RunningLeaks struct {
	// Holders has the names of the programs by variable. The variable may since have been removed.
	Holders map[string][]string
	// CutOff is like Holders, for programs that have lost their token and may have stopped.
	CutOff map[string][]string
	// Unknown says that a program uses a version of a marked secret that can no longer be read.
	Unknown bool
}

// RunningLeaks resolves a config in the versions that each of its programs has confirmed.
func (q *Query) RunningLeaks(config reference.Place) (RunningLeaks, error) {
	s := runningSearch{Query: q, confirmed: map[reference.Place]map[string]readers.Reader{}, leaked: map[string][]string{}}
	s.out.Holders, s.out.CutOff = map[string][]string{}, map[string][]string{}
	if !q.Tx.View.Reaches(state.CompromisedPrefix, 1) {
		return s.out, nil
	}
	for program, r := range s.programsOf(config) {
		for _, name := range s.leakedIn(config, program) {
			if r.State == readers.CutOff {
				s.out.CutOff[name] = append(s.out.CutOff[name], cmp.Or(r.Name, r.ID)+" on "+cmp.Or(r.Host, "an unknown host"))
			} else {
				s.out.Holders[name] = append(s.out.Holders[name], cmp.Or(r.Name, r.ID))
			}
		}
	}
	return s.out, s.err
}

type runningSearch struct {
	*Query
	confirmed map[reference.Place]map[string]readers.Reader
	// leaked has the result for each combination of versions, because a fleet has few of them.
	leaked map[string][]string
	out    RunningLeaks
	err    error
}

func (s *runningSearch) programsOf(p reference.Place) map[string]readers.Reader {
	if s.confirmed[p] == nil && !p.Issued() {
		census, err := s.Readers.Of(s.Tx.View, s.keyOf(p))
		s.confirmed[p], s.err = map[string]readers.Reader{}, cmp.Or(s.err, err)
		for _, r := range census.Current {
			if r.HasConfirmed() {
				s.confirmed[p][r.ID+" "+r.Instance] = r
			}
		}
	}
	return s.confirmed[p]
}

func (s *runningSearch) markOf(p reference.Place) marked {
	m, err := s.markAt(p)
	s.err = cmp.Or(s.err, err)
	return m
}

// isWithdrawn reports whether a version was replaced because of a leak, and no issuer is known to
// reject it. Such a rotation deletes the version, so its value cannot be compared with the mark.
func (s *runningSearch) isWithdrawn(p reference.Place, version uint32) bool {
	if version == 0 || s.markOf(p).values == nil {
		return false
	}
	values := s.markOf(p).values
	hasLeaked, err := values.IsBeingRevoked(version)
	status, failure := values.Status(version, "")
	s.err = cmp.Or(s.err, err, failure)
	return hasLeaked && status.Validity != inventory.ProvenRevoked
}

func (s *runningSearch) leakedIn(config reference.Place, program string) []string {
	versionOf := func(p reference.Place) uint32 { return s.programsOf(p)[program].Version }
	read := func(p reference.Place) (reference.Content, error) {
		secret, err := s.Open(p, versionOf(p))
		if err != nil {
			s.out.Unknown = s.out.Unknown || fault.Is(err, fault.NotFound) && s.markOf(p).values != nil
			return reference.Content{}, err
		}
		return secret.Content, nil
	}
	own, err := read(config)
	if err != nil {
		return nil
	}
	versions := fmt.Sprint(versionOf(config))
	references, e := slices.Clone(own.References), reference.EnvironmentOf(config, reference.Layers{Service: own}, read)
	for _, set := range e.Sets {
		references = append(references, set.References...)
	}
	for _, target := range reference.Others(references) {
		versions += fmt.Sprint(" ", versionOf(reference.PlaceOf(target)))
	}
	names, known := s.leaked[versions]
	if known {
		return names
	}
	for v := range e.Variables() {
		mark, err := s.leakedAt(v, versionOf)
		s.err = cmp.Or(s.err, err)
		isWithdrawn := func(source reference.Source) bool {
			return source.Err != nil && s.isWithdrawn(source.Place, versionOf(source.Place))
		}
		if mark != nil || slices.ContainsFunc(v.Sources, isWithdrawn) {
			names = append(names, v.Name)
		}
	}
	s.leaked[versions] = names
	return names
}
