package state

import "github.com/conclave-secrets/conclave/fsm"

// OpenColdWait exists while a primary is passive only because it has started cold with seals, and
// does not know yet whether its follower was promoted.
const OpenColdWait = "passive/cold"

// ColdWaitMessage is what callers are told meanwhile.
const ColdWaitMessage = "this primary has started cold and serves no requests until its follower confirms that it was not promoted; " +
	"if the follower is down and was not promoted, run 'conclave operator dr resume'"

var coldWaitName = fsm.Open(OpenColdWait)

// InColdWait reports whether a primary waits for its follower.
func InColdWait(s *fsm.State) bool {
	_, waits := s.Get(coldWaitName)
	return waits
}

// ServesInPair reports whether a cluster serves requests although a follower could replace it.
func ServesInPair(s *fsm.State) bool {
	_, paired := s.Get(fsm.Open(OpenPaired))
	_, passive := s.Get(passiveName)
	return paired && !passive
}

// BeginColdWait returns the transaction that makes a serving primary wait. It needs no keys.
func BeginColdWait(s *fsm.State) fsm.Txn {
	return fsm.Txn{
		Guards:  []fsm.Guard{{Name: passiveName}, s.SameTerm()},
		Changes: []fsm.Change{{Name: passiveName, Value: []byte(ColdWaitMessage)}, {Name: coldWaitName, Value: []byte{1}}, s.EndComputed()},
	}
}

// EndColdWait returns the transaction that lets a waiting primary serve. It needs no keys. A
// cluster that becomes passive for another reason drops OpenColdWait, so the guard fails.
func EndColdWait(s *fsm.State) fsm.Txn {
	wait, _ := s.Get(coldWaitName)
	return fsm.Txn{
		Guards:  []fsm.Guard{{Name: coldWaitName, Revision: wait.Revision}, s.SameTerm()},
		Changes: []fsm.Change{{Name: passiveName}, {Name: coldWaitName}, s.EndComputed()},
	}
}
