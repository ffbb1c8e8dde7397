//go:build linux

package adopt

import (
	"context"
	"time"
)

// Status checks every link, the agent's files, and which credentials are still exposed. Without the
// cluster, it reports what it can.
func (h *Host) Status(ctx context.Context) (*Report, error) { return h.status(ctx, time.Time{}) }

// status waits for confirmations until a time.
func (h *Host) status(ctx context.Context, until time.Time) (*Report, error) {
	if err := h.requireAdopted(); err != nil {
		return nil, err
	}
	r, j := new(Report), &h.journal
	if len(j.Files) == 0 {
		r.remains("An undo is unfinished. Repeat `conclave adopt undo`.")
	} else if len(j.Exposed) > 0 {
		r.remains("The cluster does not know of an undo. Repeat that command.")
	} else if len(h.unchecked()) > 0 || exists(h.holdFile()) {
		r.remains("The adoption is unfinished. Repeat `conclave adopt`, or undo it.")
	}
	for _, f := range j.Files {
		if h.linked(f) {
			r.did("%s is adopted.", f.Path)
		} else {
			r.remains("%s is not a link to the agent's file. Deploy the link, adopt the file again, or undo it.", f.Path)
		}
	}
	for _, s := range j.Skipped {
		if exists(s.Path) {
			r.remains("%s was skipped: %s.", s.Path, s.Reason)
		}
	}
	if j.AllowDisk {
		r.remains("Plaintext remains in %s, because of --allow-disk.", h.directory())
	}
	used, files := secretsOf(j.Files...), j.Files
	secrets, err := h.readAll(ctx, used)
	if err != nil {
		r.remains("The values were not checked: %v.", err)
		used, files = nil, nil
	}
	if err := h.delivered(secrets, files...); err != nil {
		r.remains("Delivery: %v.", err)
	}
	for _, at := range used {
		if s := secrets[at]; !r.advise(s) {
			r.did("%s: the exposed value is retired.", at)
			if err := await(ctx, time.Until(until), func() error { return h.confirmed(ctx, s) }); err != nil {
				r.remains("%s: %v.", s.name(), err)
			}
		}
	}
	return r, nil
}

// advise adds the next step for a secret, if there is one.
func (r *Report) advise(s *secret) bool {
	switch {
	case s.unverified() && s.account != nil:
		r.remains("%s: the old password may still work. Run `conclave adopt rotate`.", s)
	case s.unverified():
		r.remains("%s: revoke the old value at its issuer, then run `conclave adopt replace %s --revoked`.", s, s.name())
	case s.exposed() && s.account != nil:
		r.remains("%s is exposed. Adopt the other servers that use it, then run `conclave adopt rotate`.", s)
	case s.exposed():
		r.remains("%s is exposed. Get a new value from its issuer, then run `conclave adopt replace %s`.", s, s.name())
	default:
		return false
	}
	return true
}
