package codec

import (
	"fmt"
	"slices"
	"sort"
	"strconv"
)

// Verify reports whether these fields can be template values: Encode gives the original bytes, and
// with other values the file decodes to exactly those, and is otherwise unchanged. Equal bytes
// alone would prove little, because a truncated value renders correctly too. Errors wrap
// ErrNotExact.
func Verify(path string, data []byte, fields []Field) error {
	before, err := Decode(path, data)
	if err != nil {
		return err
	}
	index := make(map[Field]int, len(before.Fields))
	for i, f := range before.Fields {
		f.Account = nil
		index[f] = i
	}
	var chosen []int
	end := 0
	for _, f := range slices.SortedFunc(slices.Values(fields), func(a, b Field) int { return a.Start - b.Start }) {
		f.Account = nil
		i, known := index[f]
		switch text, err := Encode(f.Quoting, f.Value); {
		case !known || f.Start < end:
			return fmt.Errorf("%w: line %d has no such separate value", ErrNotExact, f.Line)
		case !f.Exact:
			return fmt.Errorf("%w: the value in line %d depends on the program that reads it", ErrNotExact, f.Line)
		case err != nil || text != before.text[f.Start:f.End]:
			return fmt.Errorf("%w: the quoting in line %d cannot be reproduced", ErrNotExact, f.Line)
		}
		chosen, end = append(chosen, i), f.End
	}
	for _, characters := range []string{"", "/+=@", ` #$&<:;%é`, `'"\`} {
		if !before.survives(path, chosen, characters) {
			return fmt.Errorf("%w: another value would change its meaning", ErrNotExact)
		}
	}
	return nil
}

// survives replaces the chosen fields, with the characters where they fit, and decodes the result.
func (f File) survives(path string, chosen []int, characters string) bool {
	var data []byte
	values, at := map[int]string{}, 0
	for _, i := range chosen {
		field, plain := f.Fields[i], "Probe"+strconv.Itoa(i)
		values[i] = plain + characters + "z"
		text, err := Encode(field.Quoting, values[i])
		if err != nil {
			values[i] = plain
			if text, err = Encode(field.Quoting, plain); err != nil {
				return false
			}
		}
		data, at = append(append(data, f.text[at:field.Start]...), text...), field.End
	}
	after, err := Decode(path, append(data, f.text[at:]...))
	if err != nil || after.Format != f.Format {
		return false
	}
	i, j := 0, 0
	for i < len(f.Fields) && j < len(after.Fields) {
		was, is := f.Fields[i], after.Fields[j]
		if was.Name != is.Name {
			return false
		}
		if value, replaced := values[i]; replaced {
			if !is.Exact || is.Value != value {
				return false
			}
			i, j = f.next(i), after.next(j)
			continue
		}
		encloses := sort.SearchInts(chosen, i) < sort.SearchInts(chosen, f.next(i))
		if !encloses && was.Value != is.Value || was.Exact && !is.Exact {
			return false
		}
		i, j = i+1, j+1
	}
	return i == len(f.Fields) && j == len(after.Fields)
}

// next returns the index of the first later field that is not nested in field i.
func (f File) next(i int) int {
	n := i + 1
	for n < len(f.Fields) && f.Fields[n].depth() > f.Fields[i].depth() {
		n++
	}
	return n
}
