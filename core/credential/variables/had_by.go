package variables

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Known is a field with a value that somebody has had, and that can still work.
type Known struct {
	// Path is that of the inventory. Field is empty for raw bytes, for a static role, and if the
	// caller cannot read the secret.
	Path, Field string
	// From is the secret in which they got the value, and Last when they last read or wrote that.
	From      string
	Last      time.Time
	Certainty readers.Certainty
	IsSetting bool
}

// Knowledge is the result of HadBy. A field can appear more than once.
type Knowledge struct {
	Known []Known
	Gaps  []string
}

// Subject selects the readers and writers of HadBy.
type Subject struct {
	// Is says whether the subject knows what a reader or writer has had.
	Is func(readers.Reader) readers.Certainty
	// Began is when the subject can first have read something.
	Began time.Time
	// NeedsMetadata omits the reads and writes of KV secrets whose metadata the caller cannot read.
	NeedsMetadata bool
}

// knowledgeSearch is one run of HadBy.
type knowledgeSearch struct {
	*Query
	Subject
	known []Known
	gaps  gaps
	// credentials are those that the subject has had, including replaced ones.
	credentials map[string]origin
	// scheduled are the secrets whose earlier values can still work.
	scheduled []*contact
}

// contact is a secret, and what the subject had to do with it.
type contact struct {
	*timeline
	reads []readers.Reader
	last  time.Time
}

// origin says where the subject got a value.
type origin struct {
	*contact
	certainty readers.Certainty
}

// HadBy is the inverse of WhoHad. It guards no record.
func (q *Query) HadBy(ctx context.Context, subject Subject) (Knowledge, error) {
	k := &knowledgeSearch{Query: q, Subject: subject, credentials: map[string]origin{}}
	secrets, err := q.secrets()
	if err != nil {
		return Knowledge{}, err
	}
	for secret := range secrets {
		if err := ctx.Err(); err != nil {
			return Knowledge{}, fault.From(err)
		}
		if p, readable := secret.place(); readable && !q.maySearch(p) {
			k.gaps.lines = append(k.gaps.lines, gapOutside)
		}
		switch isLimited := subject.NeedsMetadata && secret.mount.IsKV(); {
		case isLimited && !q.May(policy.Read, secret.mountPath+"/metadata/"+secret.name):
			k.gaps.lines = append(k.gaps.lines, gapOutside)
		case k.examine(secret) != nil: // a damaged secret must not block a removal
			k.gaps.add(gapDamaged, secret)
		}
	}
	k.addCopies(ctx)
	for _, c := range k.scheduled {
		if k.addUnproven(c) != nil {
			k.gaps.add(gapDamaged, c)
		}
	}
	if q.Now.Sub(subject.Began) >= readers.Memory {
		k.gaps.lines = append(k.gaps.lines, "Reads more than 90 days ago, before "+span.Date(q.Now.Add(-readers.Memory))+".")
	}
	lost, err := readers.Gaps(q.Tx.View, q.Now, time.Time{})
	k.gaps.lines = slices.Concat(k.gaps.lines, lost)
	return Knowledge{k.known, k.gaps.sentences()}, err
}

// skipUntouched spares most secrets the work of a timeline. If it is certain that the subject has
// neither read nor written one, it notes the gaps and reports true.
func (k *knowledgeSearch) skipUntouched(secret secretAt) bool {
	values := secret.mount.Engine.Credentials.Values
	if values == nil || values.Writes == nil || k.Tx.View.Index(state.SchedulesPrefix+secret.record()) != nil {
		return false
	}
	history, err := k.Readers.History(k.Tx.View, secret.record())
	if err != nil || slices.ContainsFunc(history.Readers, func(r readers.Reader) bool { return k.Is(r) != readers.No }) {
		return false
	}
	writes, err := values.Writes(k.callAbout(secret))
	isOwn := func(w engine.VersionWrite) bool {
		return k.Is(k.holderOf(w.VariableWriter, w.At, readers.Certain).Reader) != readers.No
	}
	if err != nil || slices.ContainsFunc(writes.All, isOwn) {
		return false
	}
	k.gaps.addForgotten(&timeline{secretAt: secret, history: history}, k.Began)
	if writes.Pruned {
		k.gaps.add(gapGoneWrites, secret)
	}
	return true
}

func (k *knowledgeSearch) examine(secret secretAt) error {
	if secret.hasVersions() && k.skipUntouched(secret) {
		return nil
	}
	t, err := k.timelineOf(secret)
	if err != nil {
		return err
	}
	c := k.contactWith(t)
	k.gaps.addForgotten(t, k.Began)
	if len(t.retained) < int(t.newest()) {
		k.gaps.add(gapGoneWrites, t)
	}
	if k.Tx.View.Index(state.SchedulesPrefix+t.record()) != nil {
		k.scheduled = append(k.scheduled, c)
	}
	if c.last.IsZero() {
		return nil
	}
	if err := k.openValues(t); err != nil {
		return err
	}
	for _, x := range t.values {
		k.addValue(c, x)
	}
	k.addUnopened(c)
	return nil
}

// writes returns the versions that the subject has written, and the time of the last.
func (k *knowledgeSearch) writes(t *timeline) (written readers.Versions, last time.Time) {
	add := func(w engine.VariableWriter, version uint32, at time.Time) {
		c := k.Is(k.holderOf(w, at, readers.Certain).Reader)
		written = written.Union(readers.Between(version, version, c))
		if c != readers.No && at.After(last) {
			last = at
		}
	}
	for _, v := range t.retained {
		add(engine.VariableWriter{Name: v.CreatedBy}, v.Version, v.Created.AsTime())
	}
	for _, s := range t.spans {
		for _, w := range s.Writers {
			add(w, s.First, s.Written)
		}
	}
	return written, last
}

func (k *knowledgeSearch) contactWith(t *timeline) *contact {
	c := &contact{timeline: t}
	_, c.last = k.writes(t)
	for _, r := range t.history.Readers {
		if k.Is(r) == readers.No {
			continue
		}
		c.reads = append(c.reads, r)
		if r.Last.After(c.last) {
			c.last = r.Last
		}
	}
	return c
}

// received returns the versions that the subject has read.
func (k *knowledgeSearch) received(c *contact) (all readers.Versions) {
	for _, r := range c.reads {
		all = all.Union(r.Received.AtMost(k.Is(r)))
	}
	return all
}

func (k *knowledgeSearch) add(path, field string, from origin) *Known {
	k.known = append(k.known, Known{Path: path, Field: field, From: from.String(), Last: from.last, Certainty: from.certainty})
	return &k.known[len(k.known)-1]
}

func (k *knowledgeSearch) addValue(c *contact, x *storedValue) {
	from := origin{contact: c}
	for _, h := range c.holders(x, c.reads) {
		from.certainty = max(from.certainty, min(h.Certainty, k.Is(h.Reader)))
	}
	if from.certainty == readers.No {
		return
	}
	if x.isCurrent && c.hasVersions() {
		k.add(c.String(), x.Name, from).IsSetting = len(x.Secret) == 0
	}
	for _, value := range x.Secret {
		k.remember(value, from)
		for _, key := range keysInside(value) {
			k.remember(key, origin{c, readers.Possible})
		}
		if !x.isCurrent && isComposite(value) {
			k.gaps.add(gapEdited, c)
		}
	}
}

func (k *knowledgeSearch) remember(credential []byte, from origin) {
	if k.credentials[string(credential)].certainty < from.certainty {
		k.credentials[string(credential)] = from
	}
}

// addUnopened lists a whole secret whose fields cannot be compared, and notes the versions whose
// values are unknown.
func (k *knowledgeSearch) addUnopened(c *contact) {
	from := origin{c, readers.No}
	if !c.hasVersions() {
		for _, r := range c.reads {
			from.certainty = max(from.certainty, min(k.Is(r), c.hasReceivedWhole(r)))
		}
	} else {
		written, _ := k.writes(c.timeline)
		had := k.received(c).Union(written)
		if unknown := had.Intersection(c.unopened); len(unknown) > 0 {
			k.gaps.add(gapGoneRead, fmt.Sprintf("%s (%s)", c, unknown))
		}
		if c.unopened.At(c.newest()) != readers.No {
			from.certainty = max(had.At(c.newest()), readers.Possible)
		}
	}
	if from.certainty != readers.No {
		k.add(c.String(), "", from)
	}
}

// hasReceivedWhole is hasReceived for a secret without versions. The previous password of
// alternating accounts stays valid.
func (t *timeline) hasReceivedWhole(r readers.Reader) readers.Certainty {
	switch {
	case t.item == nil:
		return readers.Certain
	case t.item.Alternates:
		return max(r.ReceivedSince(t.item.Made), readers.Possible)
	}
	return t.hasReceived(r, &storedValue{made: t.item.Made})
}

// addCopies adds every field that has one of the subject's credentials.
func (k *knowledgeSearch) addCopies(ctx context.Context) {
	var values [][]byte
	for value := range k.credentials {
		values = append(values, []byte(value))
	}
	copies, err := k.Copies(ctx, values)
	if err != nil {
		k.gaps.lines = append(k.gaps.lines, "Some copies: "+fault.From(err).Msg)
	}
	for _, x := range copies {
		from := k.originOf(x)
		if x.isInside || x.Guessable && serviceDirectory(x.Path) != serviceDirectory(from.name) {
			from.certainty = readers.Possible
		}
		k.add(x.Item.Path, x.Field, from)
	}
}

// originOf also handles a copy that contains the credential, perhaps encoded.
func (k *knowledgeSearch) originOf(x Copy) origin {
	if from, equal := k.credentials[string(x.Values[0])]; equal {
		return from
	}
	longest, best := 0, origin{&contact{timeline: &timeline{secretAt: secretAt{mountPath: x.Mount, name: x.Item.Name}}}, readers.Possible}
	for value, from := range k.credentials {
		if len(value) > longest && bytes.Contains(x.Values[0], []byte(value)) {
			longest, best = len(value), from
		}
	}
	return best
}

// addUnproven adds a scheduled field if the subject has had another value of it that may still
// work.
func (k *knowledgeSearch) addUnproven(c *contact) error {
	p, _ := c.place()
	tx := k.Tx.View.Begin(false)
	item, err := k.Inventory.FindKey(tx, k.Now, c.record())
	if item == nil || k.MayRead(p) != nil {
		return err
	}
	live, err := inventory.LiveValuesOf(tx, k.Now, item)
	for _, x := range live {
		from := origin{c, k.received(c).At(x.Version)}
		if known := k.credentials[x.Value]; known.certainty > from.certainty {
			from = known
		}
		switch {
		case x.Role == inventory.PendingValue:
		case !x.AwaitsProof:
			continue
		case x.Role == inventory.IdleValue:
			from = origin{c, k.hasWorkedSince(c, x.Version)}
		case x.Validity == inventory.PartlyRevoked:
			from.certainty = min(from.certainty, readers.Possible)
		}
		if from.certainty != readers.No {
			k.add(c.String(), x.Field, from)
		}
	}
	return err
}

// hasWorkedSince says whether the subject can know an idle password, which only workers and the
// setup SQL have.
func (k *knowledgeSearch) hasWorkedSince(c *contact, version uint32) readers.Certainty {
	isWorker := func(r readers.Reader) bool { return r.Instance == readers.WorkerInstance && r.Version >= version }
	if slices.ContainsFunc(c.reads, isWorker) {
		return readers.Possible
	}
	return readers.No
}
