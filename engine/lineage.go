package engine

// Lineage identifies the caller, and the creators of the caller's credential. An auth method stores
// it with a password or secret ID that the caller sets, and returns it in Login.Creators.
func (c *Call) Lineage() []string {
	if known, ok := c.Identity.(interface{ Lineage() []string }); ok {
		return known.Lineage()
	}
	return nil
}

// Author names the caller in a record of who has changed something. Unlike Caller, the name cannot
// be mistaken for another person's.
func (c *Call) Author() string {
	if known, ok := c.Identity.(interface{ Author() string }); ok {
		return known.Author()
	}
	return c.Caller
}
