package state

// AnyOther reports whether has holds for an open namespace other than the view's, among the one
// with the id within and those in it.
func (v *View) AnyOther(within string, has func(*View) bool) bool {
	for in := range v.Namespaces() {
		if in.Namespace() != v.Namespace() && in.Inside(within) && has(in) {
			return true
		}
	}
	return false
}
