package engine

// FormatBelow reports whether the cluster's format is still earlier than the one given: then some
// node may misread what came with that format.
func FormatBelow(tx Tx, format uint32) bool {
	known, ok := tx.(interface{ Format() uint32 })
	return ok && known.Format() < format
}
