// Package match runs hundreds of regular expressions over a text at the cost of one pass.
//
// Every match of a pattern contains one of a few literals, which its syntax tree reveals. An
// automaton finds the literals of all patterns at once. At each hit, a DFA decides whether a match
// is possible and how far it can reach. Package regexp then runs only on those windows, and returns
// what it would return for the whole text.
package match

import "slices"

// Automaton finds many words in one pass, ignoring ASCII case (Aho and Corasick, 1975).
type Automaton struct {
	column [256]uint8
	// A state is the offset of its row in next. The offset is odd if a word ends in the state.
	next   []uint32
	stride uint32
	ends   [][]int32 // the words that end in each row
}

// NewAutomaton builds an automaton for words that are not empty.
func NewAutomaton(words []string) *Automaton {
	a, columns := new(Automaton), 1
	for _, word := range words {
		for _, b := range []byte(word) {
			if b = lower(b); a.column[b] == 0 {
				a.column[b] = uint8(columns)
				columns++
			}
		}
	}
	for b := byte('A'); b <= 'Z'; b++ {
		a.column[b] = a.column[lower(b)]
	}
	rows := [][]uint32{make([]uint32, columns)}
	a.ends = [][]int32{nil}
	for i, word := range words {
		row := uint32(0)
		for _, b := range []byte(word) {
			if rows[row][a.column[b]] == 0 {
				rows[row][a.column[b]] = uint32(len(rows))
				rows, a.ends = append(rows, make([]uint32, columns)), append(a.ends, nil)
			}
			row = rows[row][a.column[b]]
		}
		a.ends[row] = append(a.ends[row], int32(i))
	}
	suffix := make([]uint32, len(rows))
	for queue := []uint32{0}; len(queue) > 0; queue = queue[1:] {
		row := queue[0]
		for c, child := range rows[row] {
			if child == 0 {
				rows[row][c] = rows[suffix[row]][c]
				continue
			}
			if row != 0 {
				suffix[child] = rows[suffix[row]][c]
			}
			a.ends[child] = slices.Concat(a.ends[child], a.ends[suffix[child]])
			queue = append(queue, child)
		}
	}
	a.stride = uint32(columns+2) &^ 1
	a.next = make([]uint32, len(rows)*int(a.stride))
	state := func(row uint32) uint32 { return row*a.stride + uint32(min(len(a.ends[row]), 1)) }
	for row, targets := range rows {
		for c, target := range targets {
			a.next[state(uint32(row))+uint32(c)] = state(target)
		}
	}
	return a
}

// Each calls hit with the index and the end of each occurrence of a word.
func (a *Automaton) Each(text []byte, hit func(word, end int)) {
	for at, state := 0, uint32(0); ; {
		if at, state = a.advance(text, at, state); state&1 == 0 {
			return
		}
		for _, word := range a.ends[state/a.stride] {
			hit(int(word), at)
		}
	}
}

// Contains reports whether any word occurs in text.
func (a *Automaton) Contains(text []byte) bool {
	_, state := a.advance(text, 0, 0)
	return state&1 != 0
}

// advance reads up to the end of the next word. It returns state 0 if there is none.
func (a *Automaton) advance(text []byte, at int, state uint32) (int, uint32) {
	next, column := a.next, &a.column
	for i, b := range text[at:] {
		if state = next[state+uint32(column[b])]; state&1 != 0 {
			return at + i + 1, state
		}
	}
	return len(text), 0
}

func lower(b byte) byte {
	if 'A' <= b && b <= 'Z' {
		return b + 'a' - 'A'
	}
	return b
}
