package detect

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// The types of events. A detection without a type only extends how long a first read is remembered.
const (
	rootToken = "detection.root_token"
	denials   = "detection.denials"
	firstRead = "detection.first_read"
)

const (
	rootQuiet = time.Hour

	burstSize   = 20
	burstWindow = time.Minute
	burstQuiet  = 10 * time.Minute

	// readerMemory is how long a reader of a secret is known. A read in its second half renews it.
	readerMemory = 90 * 24 * time.Hour

	// maxTracked bounds the callers whose denials are counted, and the keys that are quiet.
	maxTracked = 20_000
)

// rules turns the lines of a log into detections.
type rules struct {
	mounts *mount.Router
	node   string
	// pending are detections by their keys, and quiet is until when a key is not detected again.
	// Times are those of records.
	pending map[string]*peerv1.Detection
	quiet   map[string]time.Time
	denied  map[string][]time.Time
	latest  time.Time
	// rootUse is the second and the caller of the last line that maybeNewRootUse has passed.
	rootUse []byte

	// These are set between begin and end. Secrets are by namespace and request path, and nil for
	// what is not sensitive.
	root    *state.View
	now     time.Time
	secrets map[string]*secret
	name    []byte
}

type secret struct {
	view                *state.View
	record, sensitivity string
}

func newRules(mounts *mount.Router, node string) *rules {
	return &rules{
		mounts: mounts, node: node,
		pending: map[string]*peerv1.Detection{}, quiet: map[string]time.Time{}, denied: map[string][]time.Time{}, secrets: map[string]*secret{},
	}
}

func (s *rules) begin(root *state.View, now time.Time) { s.root, s.now = root, now }

func (s *rules) end() {
	s.root = nil
	clear(s.secrets)
	maps.DeleteFunc(s.quiet, func(_ string, until time.Time) bool { return until.Before(s.latest) })
	maps.DeleteFunc(s.denied, func(_ string, at []time.Time) bool { return s.latest.Sub(at[len(at)-1]) > burstWindow })
}

// take parses only lines that a rule may apply to.
func (s *rules) take(line []byte) {
	const afterTime = len(`{"time":"2026-12-17T05:55:01.250000Z",`)
	has := func(text string) bool { return bytes.Contains(line, []byte(text)) }
	switch kind := line[min(afterTime, len(line)):]; {
	case bytes.HasPrefix(kind, []byte(`"kind":"response"`)):
		if !has(`"decision":"denied"`) && !s.maybeNewRootUse(line) && !s.maybeSensitive(line) {
			return
		}
	case !bytes.HasPrefix(kind, []byte(`"kind":"event"`)) || !has(eventsPath):
		return
	}
	r, err := audit.Parse(line)
	if err != nil {
		return
	}
	if s.latest = r.Time; r.Kind == audit.Event {
		if strings.HasPrefix(r.Path, eventsPath) { // it was raised before the node restarted
			delete(s.pending, r.Field("key"))
		}
		return
	}
	if r.Identity.Kind == "token" && slices.Contains(r.Policies, access.Root) {
		s.detect(r, &peerv1.Detection{Type: rootToken, Key: keyOf(rootToken, r.Identity.ID)}, rootQuiet)
	}
	switch {
	case r.Decision == "denied":
		s.countDenial(r)
	case r.Verb == string(engine.Read) && r.Error == "" && r.Identity.Kind != "":
		s.checkReader(r)
	}
}

// maybeNewRootUse passes one line a second of a root token that makes many requests.
func (s *rules) maybeNewRootUse(line []byte) bool {
	if !bytes.Contains(line, []byte(`"root"`)) {
		return false
	}
	_, rest, isToken := bytes.Cut(line, []byte(`_kind":"token"`))
	caller, _, _ := bytes.Cut(rest, []byte(`,"mount":`))
	second := line[:len(`{"time":"2026-12-17T05:55:01`)]
	if known, sameSecond := bytes.CutPrefix(s.rootUse, second); !isToken || sameSecond && bytes.Equal(known, caller) {
		return false
	}
	s.rootUse = append(append(s.rootUse[:0], second...), caller...)
	return true
}

// maybeSensitive is false for most reads, without parsing them.
func (s *rules) maybeSensitive(line []byte) bool {
	before, rest, isRead := bytes.Cut(line, []byte(`,"verb":"read","path":"`))
	if !isRead {
		return false
	}
	path, _, _ := bytes.Cut(rest, []byte(`"`))
	_, namespace, _ := bytes.Cut(before, []byte(`,"namespace":"`))
	s.name = append(append(append(s.name[:0], bytes.TrimSuffix(namespace, []byte(`"`))...), 0), path...)
	if bytes.IndexByte(s.name, '\\') >= 0 {
		return true
	}
	if found, known := s.secrets[string(s.name)]; known {
		return found != nil
	}
	return s.secretAt(string(s.name)) != nil
}

// secretAt returns what a read reveals if that is a high-sensitivity secret, else nil.
func (s *rules) secretAt(name string) *secret {
	found, known := s.secrets[name]
	if !known {
		namespace, path, _ := strings.Cut(name, "\x00")
		found = s.lookUp(namespace, path)
		s.secrets[name] = found
	}
	return found
}

func (s *rules) lookUp(namespace, path string) *secret {
	v := s.viewOf(namespace)
	if v == nil {
		return nil
	}
	t, found := s.mounts.Resolve(v, engine.Read, path, func(r *engine.Route) bool { return r.Reveals != nil || r.Issues })
	if !found || !t.Mount.Secrets() {
		return nil
	}
	name := strings.TrimRight(t.Route.Pattern, "*+") + t.Rest
	if t.Route.Reveals != nil {
		name = t.Route.Reveals.Record + t.Rest
	}
	labels, _ := mount.LabelsOf(v, t.Mount, name) // a damaged record has the labels of its mount
	if !engine.SameLabel(labels.Sensitivity, "high") && !engine.SameLabel(labels.Sensitivity, "critical") {
		return nil
	}
	return &secret{v, t.Mount.Prefix + name, labels.Sensitivity}
}

func (s *rules) viewOf(namespace string) *state.View {
	if at, err := state.Within(s.root, namespace); err == nil && (at.Closed == nil || at.Shut()) {
		return at.View()
	}
	return nil
}

// identityOf is the same for all tokens of an entity.
func identityOf(r *audit.Record) string {
	return cmp.Or(r.Entity, r.Identity.ID, access.Origin(r.Remote))
}

func keyOf(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:16])
}

func (s *rules) checkReader(r *audit.Record) {
	found := s.secretAt(r.Namespace + "\x00" + r.Path)
	if found == nil {
		return
	}
	d := &peerv1.Detection{Type: firstRead, NamespaceId: found.view.Namespace(), Key: keyOf(firstRead, found.record, identityOf(r))}
	if x := found.view.Index(prefix + d.Key); x != nil && x.Expires > s.now.Unix() {
		if d.Type = ""; x.Expires > s.now.Add(readerMemory/2).Unix() {
			return
		}
	}
	d.Data = map[string]string{"sensitivity": found.sensitivity}
	s.detect(r, d, readerMemory)
}

func (s *rules) countDenial(r *audit.Record) {
	who := identityOf(r)
	recent := append(slices.DeleteFunc(s.denied[who], func(at time.Time) bool { return r.Time.Sub(at) > burstWindow }), r.Time)
	if len(recent) < burstSize {
		if len(s.denied) < maxTracked || s.denied[who] != nil {
			s.denied[who] = recent
		}
		return
	}
	delete(s.denied, who)
	d := &peerv1.Detection{Type: denials}
	if v := s.viewOf(r.Namespace); v != nil {
		d.NamespaceId = v.Namespace()
	}
	d.Key = keyOf(denials, d.NamespaceId, who)
	s.detect(r, d, burstQuiet)
}

// detect makes a detection pending, unless its key is quiet.
func (s *rules) detect(r *audit.Record, d *peerv1.Detection, remember time.Duration) {
	if s.pending[d.Key] != nil || r.Time.Before(s.quiet[d.Key]) {
		return
	}
	if len(s.quiet) < maxTracked {
		s.quiet[d.Key] = r.Time.Add(min(remember, time.Hour))
	}
	data := map[string]string{
		"in_namespace": r.Namespace, "remote": r.Remote, "caller_id": r.Identity.ID, "entity_id": r.Entity, "sensitivity": d.Data["sensitivity"],
	}
	maps.DeleteFunc(data, func(_, value string) bool { return value == "" })
	data["caller"], data["path"], data["node"] = cmp.Or(r.Identity.Name, identityOf(r)), r.Path, s.node
	data["request_id"], data["requested_at"] = r.ID, r.Time.UTC().Format(time.RFC3339)
	// The leader forgets a little earlier than this node, or it would drop the next detection.
	d.Data, d.RememberSeconds = data, int64((remember - time.Minute).Seconds())
	s.pending[d.Key] = d
}
