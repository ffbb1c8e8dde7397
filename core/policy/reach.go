package policy

import "time"

// Reaches reports whether anything is allowed at a path or below it.
func (a *ACL) Reaches(path string, now time.Time) bool {
	if c := a.ceiling; c != nil {
		return c.kept.Reaches(path, now) && c.former.Reaches(path, now)
	}
	if a.all {
		return true
	}
	at, below := pattern{path: path}, pattern{path: path + "/", open: true}
	reaches := func(p *place) bool {
		c, ok := p.at(now, nil)
		return ok && c != 0 && c&Deny == 0 && (p.meets(&at, c) || p.meets(&below, c))
	}
	for _, p := range a.places {
		if reaches(p) && (a.ordinary == nil || reaches(a.remainder(p, now))) {
			return true
		}
	}
	return false
}
