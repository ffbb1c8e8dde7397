package inventory

import "strings"

// trigrams is a Bloom filter of the sequences of three bytes in some texts.
type trigrams [1 << trigramBits / 64]uint64

const trigramBits = 14

func trigramAt(text string, end int) (word uint32, bit uint64) {
	hash := (uint32(text[end-2])<<16 | uint32(text[end-1])<<8 | uint32(text[end])) * 0x9e3779b1 >> (32 - trigramBits)
	return hash / 64, 1 << (hash % 64)
}

func (t *trigrams) add(text string) {
	text = strings.ToLower(text)
	for end := 2; end < len(text); end++ {
		word, bit := trigramAt(text, end)
		t[word] |= bit
	}
}

// trigrams returns the filter of a branch. Leaves have none, to save memory.
func (n *node) trigrams() *trigrams {
	if n.children == nil {
		return nil
	}
	n.filtered.Do(func() {
		n.filter = new(trigrams)
		for _, c := range n.children {
			if t := c.trigrams(); t != nil {
				for i, bits := range t {
					n.filter[i] |= bits
				}
			}
			for i := range c.rows {
				n.filter.add(c.rows[i].Name)
				for _, name := range c.rows[i].Names() {
					n.filter.add(name)
				}
			}
		}
	})
	return n.filter
}

// MayContain returns false only if neither Name nor Names of any row contains a text in lowercase.
func (g *Group) MayContain(text string) bool {
	if g.in == nil || g.in.trigrams() == nil {
		return true
	}
	for end := 2; end < len(text); end++ {
		if word, bit := trigramAt(text, end); g.in.filter[word]&bit == 0 {
			return false
		}
	}
	return true
}
