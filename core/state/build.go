package state

import (
	"cmp"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// found is a record with its whole path, once it is opened.
type found struct {
	whole string
	*item
}

// maxOpeners bounds the goroutines that open records: one of them has to merge what they find.
const maxOpeners = 8

// takeIn opens the records that wait for the keys of their namespace, by its id, and puts them into
// the views. These keys are in the namespace above, so it goes down level by level. What is left
// waiting is lost.
//
// Nothing is served before all are opened: names are sealed, so any record may be the one that
// denies a call.
func (d *Deriver) takeIn(waiting map[string][]found) error {
	for {
		var level []found
		for id, records := range waiting {
			h := d.homes[id]
			if h == nil {
				continue
			}
			for _, r := range records {
				r.home = h
			}
			if level == nil {
				level = records
			} else {
				level = append(level, records...)
			}
			delete(waiting, id)
		}
		if level == nil {
			return nil
		}
		parts, err := openAll(level)
		if err != nil {
			return err
		}
		if err := d.takeAll(parts); err != nil {
			return err
		}
	}
}

// takeAll builds the map of paths and the trees at the same time.
func (d *Deriver) takeAll(opened [][]found) error {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() {
		for _, part := range opened {
			for _, r := range part {
				d.paths[r.name] = r.whole
			}
		}
	})
	// In the order of the paths, each record goes to the end of the tree, which is in the
	// processor's cache.
	for parts := slices.Clone(opened); len(parts) > 0; {
		first := 0
		for i := 1; i < len(parts); i++ {
			if parts[i][0].whole < parts[first][0].whole {
				first = i
			}
		}
		if _, err := d.take(parts[first][0].whole, parts[first][0].item); err != nil {
			return err
		}
		if parts[first] = parts[first][1:]; len(parts[first]) == 0 {
			parts = slices.Delete(parts, first, first+1)
		}
	}
	return nil
}

// openAll opens records in parallel. It returns them in parts, each in the order of its paths.
func openAll(records []found) ([][]found, error) {
	openers := min(runtime.GOMAXPROCS(0), maxOpeners)
	parts := slices.Collect(slices.Chunk(records, max(piece, len(records)/openers+1)))
	errs := make([]error, len(parts))
	var group sync.WaitGroup
	for i, part := range parts {
		group.Go(func() {
			var o opener
			for j := range part {
				if part[j].whole, errs[i] = o.describe(part[j].item); errs[i] != nil {
					return
				}
			}
			slices.SortFunc(part, func(a, b found) int { return strings.Compare(a.whole, b.whole) })
		})
	}
	group.Wait()
	return parts, cmp.Or(errs...)
}
