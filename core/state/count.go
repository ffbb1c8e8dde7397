package state

// Reaches reports whether Count of a prefix is at least a limit. It does not count while all
// records together are fewer.
func (v *View) Reaches(prefix string, limit uint64) bool {
	if limit == 1 { // one lookup, where Count makes dozens
		for range v.Scan(prefix, "") {
			return true
		}
		return false
	}
	return uint64(v.items.Len()) >= limit && uint64(v.Count(prefix)) >= limit
}
