//go:build linux

package adopt

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// serverPrefix and a certificate's serial number form the metadata key of a server. The list of
// readers is not enough, because an agent that stops signs off.
const serverPrefix = exposure.ServerPrefix

// silentAfter allows for the agent's daily confirmation.
const silentAfter = 36 * time.Hour

// server is what other servers must know before they rotate a secret.
type server struct {
	exposure.Files
	App string `json:"app"`
	// Blocker says why a program there would keep the old value.
	Blocker string `json:"blocker,omitempty"`
	Public  bool   `json:"world_readable,omitempty"`
	// NoReload says that nothing tells the programs of a change.
	NoReload  bool              `json:"no_reload,omitempty"`
	Addresses []account.Address `json:"addresses,omitempty"`
	// Linked has the leftoverID of each file, because a server cannot update its leftovers itself.
	Linked []string `json:"linked,omitempty"`
	serial string
}

func (s server) String() string { return fmt.Sprintf("%s [%.8s]", s.Host, s.serial) }

func (s *secret) servers() (all []server) {
	for _, key := range slices.Sorted(maps.Keys(s.custom)) {
		if serial, ok := strings.CutPrefix(key, serverPrefix); ok && s.custom[key] != "" {
			x := server{serial: serial}
			if json.Unmarshal([]byte(s.custom[key]), &x) != nil {
				x.Blocker = "its metadata is damaged"
			}
			if r := s.recordOf(serial); r.GetHolding() {
				x.Blocker = cmp.Or(x.Blocker, "the restart with a new value failed")
			}
			all = append(all, x)
		}
	}
	return all
}

// keeping describes the adopted files that would keep a secret's old value, and returns the paths
// of the skipped ones that have it.
func (h *Host) keeping(at location) (all, copies []string) {
	for _, f := range h.journal.Files {
		if slices.Contains(f.Holds, at) && f.whole() {
			all = append(all, f.Path+" was adopted whole (see `conclave adopt status`)")
		} else if slices.Contains(f.Holds, at) {
			all = append(all, f.Path+" has a copy in its text (use `conclave adopt edit`)")
		}
	}
	for _, f := range h.journal.Skipped {
		if slices.Contains(f.Holds, at) && exists(f.Path) {
			copies = append(copies, f.Path)
		}
	}
	return all, copies
}

// self describes this server's use of a secret in at most limit bytes. It is empty if there is
// none.
func (h *Host) self(at location, limit int) string {
	j := &h.journal
	blockers, copies := h.keeping(at)
	onlyCopies := len(blockers)+len(h.unchecked()) == 0
	for _, name := range copies {
		blockers = append(blockers, name+" was skipped")
	}
	s, used := server{Files: exposure.Files{Host: h.name, Quotings: h.quotings(at)}, App: h.app(), NoReload: j.Reload == "" && len(j.Units) == 0, Addresses: h.addresses(at)}, blockers != nil
	s.Addresses = slices.DeleteFunc(s.Addresses, func(a account.Address) bool { return !logins.IsLocal(cmp.Or(a.Socket, a.Host)) })
	for _, f := range j.Files {
		if slices.Contains(secretsOf(f), at) {
			used, s.Public = true, s.Public || f.Readers.Public()
			if len(s.Linked) < maxLinked && h.linked(f) {
				s.Linked = append(s.Linked, leftoverID(h.leftoverPath(), f.Path))
			}
		}
	}
	if !used || len(j.Files) == 0 {
		return ""
	}
	if len(h.unchecked()) > 0 {
		blockers = append(blockers, "the adoption is unfinished")
	}
	s.Blocker = strings.Join(blockers, ", and ")
	if j.takesRehearsals() && slices.Contains(secretsOf(j.Files...), at) {
		s.Rehearsal = new(h.rehearsals()[at.String()])
		s.Rehearsal.Decides = onlyCopies
	}
	text, _ := json.Marshal(s)
	if len(text) > limit {
		s.Blocker, s.Addresses, s.Quotings = "there are too many files or addresses to list (run `conclave adopt rotate` there)", nil, nil
		if s.Rehearsal != nil {
			s.Rehearsal.Decides = false
		}
		text, _ = json.Marshal(s)
	}
	return string(text)
}

// maxLinked leaves most of maxRecorded to the blockers.
const maxLinked = 50

// register saves the journal, and tells the cluster which secrets this server uses.
func (h *Host) register(ctx context.Context) error {
	j := &h.journal
	for _, f := range j.Files {
		j.Registered = distinct(j.Registered, secretsOf(f), f.Holds)
	}
	for _, f := range j.Skipped {
		j.Registered = distinct(j.Registered, f.Holds)
	}
	if err := h.save(); err != nil || j.Serial == "" {
		return err
	}
	for _, at := range j.Registered {
		if err := h.updateEntries(ctx, at); err != nil && !errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("cannot record this server in %s: %w", at, err)
		}
	}
	if err := h.writeRecord(ctx); errors.Is(err, client.ErrUnauthenticated) {
		return fmt.Errorf("cannot record this server in the cluster: %w; repeat `conclave adopt` with --login or --token-file", err)
	} else if err != nil {
		return fmt.Errorf("cannot record this server in the cluster: %w", err)
	}
	h.Log("updated the secrets' lists of servers")
	return nil
}

// updateEntries writes the metadata that this server's own identity cannot. An entry lets it record
// another app's secret, which it may not be able to read. The cluster cannot find the outdated
// entries of a server that had no record.
func (h *Host) updateEntries(ctx context.Context, at location) error {
	if h.AsServer {
		return nil
	}
	d, err := h.Cluster.KV(at.Mount).Describe(ctx, at.Path)
	if err != nil {
		return err
	}
	key, fields := serverPrefix+h.journal.Serial, map[string]string{}
	if h.self(at, maxRecorded) == "" {
		fields[key] = ""
	} else if at.app() != h.app() {
		entry, _ := json.Marshal(server{Files: exposure.Files{Host: h.name, Quotings: h.quotings(at)}, App: h.app()})
		fields[key] = string(entry)
	}
	for _, serial := range h.journal.Former {
		fields[serverPrefix+serial] = ""
	}
	if maps.DeleteFunc(fields, func(key, text string) bool { return d.Custom[key] == text }); len(fields) == 0 {
		return nil
	}
	return h.Cluster.KV(at.Mount).SetMetadata(ctx, at.Path, client.SetCustom(fields))
}

// unconfirmed returns the servers whose agents have not delivered the current version.
func (h *Host) unconfirmed(ctx context.Context, s *secret) ([]server, error) {
	r, err := h.Cluster.KV(s.Mount).Readers(ctx, s.Path)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(s.servers(), func(x server) bool {
		return slices.ContainsFunc(r.Readers, func(r client.Reader) bool {
			return r.ID == x.serial && r.Confirms && r.Version == s.version && time.Since(r.Last) < silentAfter
		})
	}), nil
}

// confirmed fails unless the agent of every server has delivered the current version.
func (h *Host) confirmed(ctx context.Context, s *secret) error {
	silent, err := h.unconfirmed(ctx, s)
	if err != nil {
		return err
	}
	if len(silent) > 0 && s.recordOf(silent[0].serial) != nil {
		return fmt.Errorf("version %d is not confirmed by %s; run `conclave adopt status` there, or if %s no longer exists, `conclave delete sys/apps/%s/servers/%s`",
			s.version, names(silent), silent[0].Host, advice.Quote(s.recordOf(silent[0].serial).App), advice.Quote(silent[0].serial))
	}
	if len(silent) > 0 {
		return fmt.Errorf("version %d is not confirmed by %s; run `conclave adopt status` there", s.version, names(silent))
	}
	return nil
}

// awaitOwnAgent waits until the cluster knows which versions this server runs with. Before that, a
// new value that fails here would not stop the other servers.
func (h *Host) awaitOwnAgent(ctx context.Context, until time.Time) {
	for _, at := range secretsOf(h.journal.Files...) {
		err := await(ctx, time.Until(until), func() error {
			r, err := h.Cluster.KV(at.Mount).Readers(ctx, at.Path)
			if err == nil && !slices.ContainsFunc(r.Readers, func(x client.Reader) bool { return x.ID == h.journal.Serial && x.Confirms && x.Version > 0 }) {
				return errors.New("see the agent's log")
			}
			return err
		})
		if err != nil {
			h.Log("warning: the agent has not confirmed %s: %v", at.name(), err)
			return
		}
	}
}

func (h *Host) awaitAgents(ctx context.Context, s *secret, r *Report, changed ...*secret) {
	var err error
	for before := "-"; ctx.Err() == nil; { // servers restart in turn, so each result extends the wait
		err = await(ctx, h.Wait, func() error {
			if err := h.readRecords(ctx, s); err != nil || s.failedRestart(changed) != "" {
				return err
			}
			return h.confirmed(ctx, s)
		})
		now := strings.Join(s.restarted(), " ")
		if hasProgress := now != "" && now != before; err != nil && (hasProgress || s.isRestarting()) {
			before = now
			continue
		}
		break
	}
	if failure := s.failedRestart(changed); failure != "" {
		r.remains("%s. Version %d of %s has passed the check on %d of %d servers; store another value, or use `conclave kv rollback`, because a reboot can install this one.", failure, s.version, s.name(), len(s.restarted()), len(s.servers()))
	} else if err = cmp.Or(err, ctx.Err()); err != nil {
		r.remains("%s: %v.", s.name(), err)
	} else if !h.reportUnread(ctx, r, s) {
		r.did("%s: version %d is confirmed by %s.", s.name(), s.version, names(s.servers()))
		if h.journal.Check == "" {
			r.did("Not verified: whether the programs work with it, because the adoption has no --check. Try them now.")
		}
	}
}

// reportUnread adds no remaining work, because a job can read its file tomorrow.
func (h *Host) reportUnread(ctx context.Context, r *Report, s *secret) bool {
	unread, err := h.unreadBy(ctx, s)
	if len(unread) > 0 {
		r.did("%s: version %d is delivered, but not verified, because no program has read %s yet.", s.name(), s.version, listed(unread))
	} else if err != nil {
		r.did("%s: version %d is delivered, but whether programs have read it is not verified: %v.", s.name(), s.version, err)
	}
	return len(unread) > 0 || err != nil
}

func names(servers []server) string {
	var all []string
	for _, s := range servers {
		all = append(all, s.String())
	}
	return strings.Join(all, ", ")
}
