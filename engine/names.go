package engine

import (
	"iter"
	"strings"
)

// last sorts behind everything that begins alike, because no UTF-8 text has this byte.
const last = "\xff"

// Below yields all paths in a folder, "" for the whole mount, that come after the given one. They
// are relative to the folder. Private records are left out.
func Below(tx Tx, folder, after string) iter.Seq2[string, *Index] {
	if folder != "" {
		folder += "/"
	}
	start := ""
	if after != "" || folder == "" {
		start = max(folder+after, Private+last)
	}
	return func(yield func(string, *Index) bool) {
		for path, x := range tx.Scan(folder, start) {
			if !yield(path[len(folder):], x) {
				return
			}
		}
	}
}

// Names yields what stands directly in a folder. Subfolders end with a slash and have no index;
// each is passed over in one step, however much is in it.
func Names(tx Tx, folder, after string) iter.Seq2[string, *Index] {
	if inside, _, ok := strings.Cut(after, "/"); ok {
		after = inside + "/" + last
	}
	return func(yield func(string, *Index) bool) {
		for after, more := after, true; more; {
			more = false
			for path, x := range Below(tx, folder, after) {
				name, _, inside := strings.Cut(path, "/")
				if inside {
					name, x = name+"/", nil
				}
				if !yield(name, x) {
					return
				}
				if inside {
					after, more = name+last, true
					break
				}
			}
		}
	}
}
