package fsm

import "encoding/binary"

// termName is the record that each leader changes before it takes writes.
var termName = Open("term")

// BeginTerm returns the first transaction of a term. It ends what was computed in the terms before
// it.
func BeginTerm(term uint64) Txn {
	return Txn{Changes: []Change{{Name: termName, Value: binary.BigEndian.AppendUint64(nil, term)}}}
}

// Term returns the Raft term of the last leader that has begun its term in this state.
func (s *State) Term() uint64 {
	if r, _ := s.Get(termName); len(r.Value) == 8 {
		return binary.BigEndian.Uint64(r.Value)
	}
	return 0
}

// SameTerm is for transactions that are computed on s. It holds until a new term has begun: its
// leader may have been given the transaction by way of a queue, and its predecessor may have
// acknowledged what s lacks.
func (s *State) SameTerm() Guard {
	r, _ := s.Get(termName)
	return Guard{Name: termName, Revision: r.Revision}
}

// EndComputed returns a change that ends what was computed on earlier states, as a new term does.
func (s *State) EndComputed() Change {
	r, _ := s.Get(termName)
	return Change{Name: termName, Value: r.Value}
}
