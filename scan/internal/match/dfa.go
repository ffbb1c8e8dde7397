package match

import (
	"encoding/binary"
	"regexp/syntax"
	"slices"
	"sync"
	"sync/atomic"
	"unicode"
	"unicode/utf8"
)

const (
	// other is the one symbol for all characters outside ASCII.
	other = utf8.RuneSelf
	// maxStates bounds a DFA to about 5 MiB. A DFA that reaches it starts over.
	maxStates = 4096
)

// dfa accepts a superset of what an expression matches at the start of a text: it passes every
// assertion, such as \b, and does not tell characters outside ASCII apart. States are built on
// demand, and are shared between goroutines.
type dfa struct {
	expr  *syntax.Regexp
	start atomic.Pointer[state]

	mu      sync.Mutex
	prog    *syntax.Prog
	symbols []*symbolSet // by instruction
	states  map[string]*state
}

type state struct {
	accepts bool
	threads []uint32
	next    [other + 1]atomic.Pointer[state]
}

type symbolSet [3]uint64

func (s *symbolSet) has(symbol int) bool { return s[symbol/64]>>(symbol%64)&1 != 0 }

// run returns the length of the longest accepted prefix of text, or -1, and how much it has read.
func (d *dfa) run(text []byte) (longest, read int) {
	s := d.start.Load()
	if s == nil {
		s = d.begin()
	}
	for longest = -1; ; {
		if s.accepts {
			longest = read
		}
		if len(s.threads) == 0 || read == len(text) {
			return longest, read
		}
		symbol, size := int(text[read]), 1
		if symbol >= other {
			_, size = utf8.DecodeRune(text[read:])
			symbol = other
		}
		next := s.next[symbol].Load()
		if next == nil {
			next = d.step(s, symbol)
		}
		s, read = next, read+size
	}
}

func (d *dfa) begin() *state {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.prog == nil {
		d.prog, _ = syntax.Compile(d.expr.Simplify()) // it never returns an error
		d.symbols, d.states = make([]*symbolSet, len(d.prog.Inst)), map[string]*state{}
	}
	s := d.closure([]uint32{uint32(d.prog.Start)})
	d.start.Store(s)
	return s
}

// step adds the transition for a symbol, and for all symbols that the same threads accept.
func (d *dfa) step(from *state, symbol int) *state {
	d.mu.Lock()
	defer d.mu.Unlock()
	var targets []uint32
	alike := symbolSet{^uint64(0), ^uint64(0), 1}
	for _, pc := range from.threads {
		set, flip := d.symbolsOf(pc), ^uint64(0)
		if set.has(symbol) {
			targets, flip = append(targets, d.prog.Inst[pc].Out), 0
		}
		for i := range alike {
			alike[i] &= set[i] ^ flip
		}
	}
	to := d.closure(targets)
	for s := range from.next {
		if alike.has(s) {
			from.next[s].Store(to)
		}
	}
	return to
}

// closure returns the state of all instructions that todo reaches without reading.
func (d *dfa) closure(todo []uint32) *state {
	var threads []uint32
	key, seen := []byte{0}, make([]bool, len(d.prog.Inst))
	for len(todo) > 0 {
		pc := todo[len(todo)-1]
		if todo = todo[:len(todo)-1]; seen[pc] {
			continue
		}
		seen[pc] = true
		switch inst := &d.prog.Inst[pc]; inst.Op {
		case syntax.InstAlt, syntax.InstAltMatch:
			todo = append(todo, inst.Out, inst.Arg)
		case syntax.InstCapture, syntax.InstEmptyWidth, syntax.InstNop:
			todo = append(todo, inst.Out)
		case syntax.InstMatch:
			key[0] = 1
		case syntax.InstFail:
		default:
			threads = append(threads, pc)
		}
	}
	slices.Sort(threads)
	for _, pc := range threads {
		key = binary.AppendUvarint(key, uint64(pc))
	}
	s := d.states[string(key)]
	if s == nil {
		if len(d.states) == maxStates {
			clear(d.states)
			d.start.Store(nil)
		}
		s = &state{accepts: key[0] == 1, threads: threads}
		d.states[string(key)] = s
	}
	return s
}

func (d *dfa) symbolsOf(pc uint32) *symbolSet {
	if d.symbols[pc] != nil {
		return d.symbols[pc]
	}
	set, ranges := new(symbolSet), d.prog.Inst[pc].Rune
	add := func(low, high rune) {
		for r := min(low, other); r <= min(high, other); r++ {
			set[r/64] |= 1 << (r % 64)
		}
	}
	if len(ranges) == 1 {
		add(ranges[0], ranges[0])
		if syntax.Flags(d.prog.Inst[pc].Arg)&syntax.FoldCase != 0 {
			for r := unicode.SimpleFold(ranges[0]); r != ranges[0]; r = unicode.SimpleFold(r) {
				add(r, r)
			}
		}
	}
	for i := 0; i+1 < len(ranges); i += 2 {
		add(ranges[i], ranges[i+1])
	}
	d.symbols[pc] = set
	return set
}
