package cli

// leadsProcessGroup is true, because the shells of Windows start a typed command like a line of a
// script.
func leadsProcessGroup() bool { return true }
