package readers

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// Certainty says whether the records show that somebody had a value.
type Certainty uint8

// The certainties, in ascending order.
const (
	No Certainty = iota
	Possible
	Certain
)

// Range is some consecutive versions of a secret. Version 0 stands for those that a move has left
// behind.
type Range struct {
	First, Last uint32
	Certainty   Certainty
}

// Versions are disjoint ranges in ascending order. No method changes its receiver.
type Versions []Range

// maxRanges bounds the ranges that are stored for a reader.
const maxRanges = 8

// Between returns the versions from first to last, and none if last is lower.
func Between(first, last uint32, c Certainty) Versions {
	if first > last || c == No {
		return nil
	}
	return Versions{{first, last, c}}
}

// At returns the certainty of one version.
func (v Versions) At(version uint32) Certainty {
	i, _ := slices.BinarySearchFunc(v, version, func(r Range, n uint32) int { return cmp.Compare(r.Last, n) })
	if i < len(v) && v[i].First <= version {
		return v[i].Certainty
	}
	return No
}

// Union gives each version the higher of its two certainties.
func (v Versions) Union(other Versions) Versions {
	switch {
	case len(v) == 0:
		return other
	case len(other) == 0, slices.Equal(v, other):
		return v
	}
	return v.combine(other, func(a, b Certainty) Certainty { return max(a, b) })
}

// Intersection gives each version the lower of its two certainties.
func (v Versions) Intersection(other Versions) Versions {
	return v.combine(other, func(a, b Certainty) Certainty { return min(a, b) })
}

// Without omits the other versions.
func (v Versions) Without(other Versions) Versions {
	return v.combine(other, func(a, b Certainty) Certainty {
		if b != No {
			return No
		}
		return a
	})
}

// AtMost lowers the certainty of each version.
func (v Versions) AtMost(c Certainty) Versions { return v.Intersection(Between(0, math.MaxUint32, c)) }

// Highest returns the highest certainty of any version.
func (v Versions) Highest() (c Certainty) {
	for _, r := range v {
		c = max(c, r.Certainty)
	}
	return c
}

func (v Versions) String() string {
	var parts []string
	for _, r := range v {
		if r.First == r.Last {
			parts = append(parts, fmt.Sprint(r.First))
		} else {
			parts = append(parts, fmt.Sprintf("%d-%d", r.First, r.Last))
		}
	}
	return strings.Join(parts, ", ")
}

func (v Versions) combine(other Versions, merge func(a, b Certainty) Certainty) (out Versions) {
	starts := make([]uint64, 0, 2*(len(v)+len(other)))
	for _, r := range slices.Concat(v, other) {
		starts = append(starts, uint64(r.First), uint64(r.Last)+1)
	}
	slices.Sort(starts)
	starts = slices.Compact(starts)
	for i := 1; i < len(starts); i++ {
		first, last := uint32(starts[i-1]), uint32(starts[i]-1)
		c, n := merge(v.At(first), other.At(first)), len(out)
		continues := n > 0 && out[n-1].Last+1 == first
		switch {
		case c == No:
		case continues && out[n-1].Certainty == c:
			out[n-1].Last = last
		default:
			out = append(out, Range{first, last, c})
		}
	}
	return out
}

// bounded merges the oldest ranges into a possible one, so that at most maxRanges remain.
func (v Versions) bounded() Versions {
	excess := len(v) - maxRanges
	if excess <= 0 {
		return v
	}
	return Between(v[0].First, v[excess].Last, Possible).Union(v[excess+1:])
}

// renumbered returns the versions of a copy whose versions 1, 2 and so on are the given ones.
func (v Versions) renumbered(copied []uint32) (out Versions) {
	rest := v
	for i, n := range copied {
		out, rest = out.Union(Between(uint32(i+1), uint32(i+1), v.At(n))), rest.Without(Between(n, n, Certain))
	}
	return out.Union(Between(0, 0, min(rest.Highest(), Possible)))
}
