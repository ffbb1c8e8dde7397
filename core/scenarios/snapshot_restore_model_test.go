package scenarios_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Some names begin with others, so that a scope cannot go by a prefix.
var (
	restoreNamespaces = []string{"", "shop", "shop/api", "shopping"}
	restoreMounts     = []string{"kv", "kv2", "plain", "keys"}
	restoreTypes      = map[string]string{"kv": "kv-v2", "kv2": "kv-v2", "plain": "kv-v1", "keys": "transit"}
	restoreNames      = []string{"db", "db2", "db/user"}
	restoreValue      = regexp.MustCompile(`made-up-value-\d{6}`)
)

// restorePlace is a secret, or in the mount "keys" a transit key.
type restorePlace struct{ namespace, mount, name string }

func (p restorePlace) String() string {
	return strings.TrimPrefix(p.namespace+"/"+p.mount+"/"+p.name, "/")
}

// restoreWorld knows values only from the responses that a user gets.
type restoreWorld struct {
	*scenario.Stage
	random *rand.Rand
	places []restorePlace
	// prefixes begin the records of each mount, by a place without a name.
	prefixes map[restorePlace]string
	writes   map[restorePlace]uint32
	values   int
	// marked has the compromised values of each secret.
	marked map[restorePlace][]string
}

func TestRandomRestoresKeepToTheirScopeAndLoseNothing(t *testing.T) {
	t.Parallel()
	seed, seen := testsize.Seed(t), map[string]int{}
	for round := range testsize.Rounds(150, 12) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			w := newRestoreWorld(t, rand.New(rand.NewPCG(seed, uint64(round))))
			w.play(90)
			file, saved := w.Snapshot(), w.current()
			for range 4 {
				w.play(30)
				w.restore(file, saved, seen)
			}
		})
	}
	for _, want := range []string{"restore", "new-version", "no history", "compromised"} {
		if seen[want] == 0 {
			t.Errorf("no restore has reported %q: %v", want, seen)
		}
	}
}

func newRestoreWorld(t *testing.T, random *rand.Rand) *restoreWorld {
	w := &restoreWorld{
		Stage: scenario.New(t).Unseal(), random: random, prefixes: map[restorePlace]string{},
		writes: map[restorePlace]uint32{}, marked: map[restorePlace][]string{},
	}
	w.NewNamespace("shop").NewNamespace("api")
	w.NewNamespace("shopping")
	for _, namespace := range restoreNamespaces {
		for _, path := range restoreMounts {
			w.In(namespace).Op(engine.Write, "sys/mounts/"+path, fmt.Sprintf(`{"type": %q}`, restoreTypes[path]))
			m, _ := w.Services.Mounts.Of(w.view(namespace), path+"/x")
			w.prefixes[restorePlace{namespace, path, ""}] = m.Prefix
			for _, name := range restoreNames {
				w.places = append(w.places, restorePlace{namespace, path, name})
			}
		}
	}
	return w
}

func (w *restoreWorld) view(namespace string) *state.View {
	root, err := w.Services.Host.View()
	if err != nil {
		w.Fatal(err)
	}
	at, err := state.Within(root, namespace)
	if err != nil {
		w.Fatal(err)
	}
	return at.View()
}

func (w *restoreWorld) prefixOf(p restorePlace) string {
	return w.prefixes[restorePlace{p.namespace, p.mount, ""}]
}

// try sends a request, which fails if its mount or secret is missing.
func (w *restoreWorld) try(p restorePlace, verb engine.Verb, route, input string) {
	_, err := w.In(p.namespace).As("", verb, p.mount+"/"+route, input)
	if err != nil && !fault.Is(err, fault.NotFound) {
		w.Fatalf("%s %s for %s: %v", verb, route, p, fault.Detail(err))
	}
}

func (w *restoreWorld) play(steps int) {
	for range steps {
		w.Advance(time.Second)
		p, n := w.places[w.random.IntN(len(w.places))], w.random.IntN(40)
		switch versioned := restoreTypes[p.mount] == "kv-v2"; {
		case n == 0:
			w.disable(p)
		case p.mount == "keys":
			key := "keys/" + strings.ReplaceAll(p.name, "/", "-")
			w.try(p, engine.Write, key, "")
			w.try(p, engine.Write, key+"/rotate", "")
		case n < 4:
			w.compromise(p)
		case n < 8:
			w.compromise(p)
			w.write(p)
		case n < 10:
			w.compromise(p)
			w.purge(p)
		case n < 12:
			w.purge(p)
		case n < 14 && versioned:
			w.try(p, engine.Delete, "data/"+p.name, "")
		case n < 16 && versioned:
			w.try(p, engine.Write, "destroy/"+p.name, fmt.Sprintf(`{"versions": [%d]}`, 1+w.random.IntN(3)))
		case n < 22 && versioned:
			w.write(p)
			w.try(p, engine.Write, "metadata/"+p.name, fmt.Sprintf(`{"max_versions": %d}`, 1+w.random.IntN(3)))
		default:
			w.write(p)
		}
	}
}

func (w *restoreWorld) write(p restorePlace) {
	w.values++
	w.writes[p]++
	object := fmt.Sprintf(`{"password": "made-up-value-%06d"}`, w.values)
	if p.mount == "plain" {
		w.try(p, engine.Write, p.name, object)
	} else {
		w.try(p, engine.Write, "data/"+p.name, `{"data": `+object+`}`)
	}
}

func (w *restoreWorld) compromise(p restorePlace) {
	value := w.read(p, 0)
	if value == "" {
		return
	}
	w.marked[p] = append(w.marked[p], value)
	w.CommitDirectly(func(tx *state.Tx) error {
		tx = tx.In(w.view(p.namespace))
		item, err := w.Services.Inventory.Find(tx, w.Node.Now(), p.mount+"/"+p.name)
		if err != nil {
			return err
		}
		return w.Services.Inventory.Mark(tx, w.Node.Now(), item, "", "test")
	})
}

func (w *restoreWorld) purge(p restorePlace) {
	if p.mount == "plain" {
		w.try(p, engine.Delete, p.name, "")
	} else {
		w.try(p, engine.Delete, "metadata/"+p.name, "")
	}
	w.tidyMarks(p.namespace)
}

func (w *restoreWorld) disable(of restorePlace) {
	w.try(restorePlace{namespace: of.namespace, mount: "sys"}, engine.Delete, "mounts/"+of.mount, "")
	w.tidyMarks(of.namespace)
}

// tidyMarks does the leader's cleanup after a purge.
func (w *restoreWorld) tidyMarks(namespace string) {
	w.CommitDirectly(func(tx *state.Tx) error {
		v := w.view(namespace)
		for _, path := range w.Services.Inventory.Domain().Tidy[0].Find(v, w.Node.Now()) {
			tx.In(v).Delete(path)
		}
		return nil
	})
}

// read returns a version, for 0 the current one, or "".
func (w *restoreWorld) read(p restorePlace, version uint32) string {
	in := w.In(p.namespace)
	r := in.Request(engine.Read, p.mount+"/data/"+p.name, &conclavev1.GetRequest{Path: p.name, Version: version})
	if p.mount == "plain" {
		r = in.Request(engine.Read, "plain/"+p.name, new(conclavev1.Kv1ReadRequest))
	}
	out, _ := in.Do(r)
	encoded, _ := proto.Marshal(out)
	return string(restoreValue.Find(encoded))
}

func (w *restoreWorld) current() map[restorePlace]string {
	all := map[restorePlace]string{}
	for p := range w.writes {
		all[p] = w.read(p, 0)
	}
	return all
}

// readable returns the values that any version of a secret has. Each restore can add a version.
func (w *restoreWorld) readable() map[string]bool {
	all := map[string]bool{}
	for p, writes := range w.writes {
		for version := range writes + 5 {
			if value := w.read(p, version); value != "" {
				all[p.String()+" "+value] = true
			}
		}
	}
	return all
}

// revisions has every record of the cluster, by its namespace and path.
func (w *restoreWorld) revisions() map[[2]string]uint64 {
	all := map[[2]string]uint64{}
	for _, namespace := range restoreNamespaces {
		v := w.view(namespace)
		for path := range v.Scan("", "") {
			all[[2]string{namespace, path}] = v.RevisionOf(path)
		}
	}
	return all
}

// restoreScope is a place whose mount and name can be empty.
type restoreScope restorePlace

func (s restoreScope) has(p restorePlace) bool {
	if s.mount == "" {
		return s.namespace == "" || strings.HasPrefix(p.namespace+"/", s.namespace+"/")
	}
	return p.namespace == s.namespace && p.mount == s.mount && (s.name == "" || s.name == p.name)
}

// mayChange reports whether a record is inside a scope. A transit mount that exists is in none.
func (w *restoreWorld) mayChange(s restoreScope, namespace, path string, mounted map[restorePlace]bool) bool {
	return slices.ContainsFunc(w.places, func(p restorePlace) bool {
		if p.namespace != namespace || !s.has(p) {
			return false
		}
		rest, inMount := strings.CutPrefix(path, w.prefixOf(p))
		if s.name != "" {
			part, isPart := strings.CutPrefix(rest, engine.Private+p.name+"/")
			return inMount && (rest == p.name || isPart && !strings.Contains(part, "/"))
		}
		if !mounted[p] {
			isTable := path == mount.TablePath || path == "core/rights-fence"
			return inMount || isTable || strings.HasPrefix(path, hold.Restoring)
		}
		return inMount && p.mount != "keys"
	})
}

func (w *restoreWorld) restore(file []byte, saved map[restorePlace]string, seen map[string]int) {
	scope, r := restoreScope(w.places[w.random.IntN(len(w.places))]), new(snapshot.Request)
	switch w.random.IntN(4) {
	case 0:
		r.Secret = scope.mount + "/" + scope.name
	case 1:
		r.Mount, scope.name = scope.mount, ""
	default:
		scope.mount, scope.name = "", ""
	}
	r.IncludeDestroyed = r.Secret == "" && w.random.IntN(2) == 0
	caller := w.In(scope.namespace)
	if w.random.IntN(2) == 0 {
		caller, r.Namespace = w.Stage, scope.namespace
	}
	mounted := map[restorePlace]bool{}
	for _, p := range w.places {
		mounted[p] = w.Services.Mounts.ByPrefix(w.view(p.namespace), w.prefixOf(p)) != nil
	}
	records, current, readable := w.revisions(), w.current(), w.readable()

	out, err := caller.RestoreWith(r, file)
	if err != nil && !fault.Is(err, fault.NotFound) && !fault.Is(err, fault.Precondition) {
		w.Fatalf("the restore of %q: %v", scope, fault.Detail(err))
	}

	after, either := w.revisions(), maps.Clone(records)
	maps.Copy(either, after)
	for key := range either {
		if records[key] != after[key] && (err != nil || !w.mayChange(scope, key[0], key[1], mounted)) {
			w.Errorf("the restore of %q changed %q, and returned %v", scope, key, err)
		}
	}
	kept := w.readable()
	for value := range readable {
		if !kept[value] {
			w.Errorf("the restore of %q lost %s", scope, value)
		}
	}
	skipped := map[string]bool{}
	for _, s := range out.GetSecrets() {
		skipped[s.Path] = s.Action == snapshot.ActionSkip
		seen[s.Action]++
		seen[regexp.MustCompile(`no history|compromised`).FindString(s.Reason)]++
	}
	for p, value := range w.current() {
		if value != current[p] && slices.Contains(w.marked[p], value) {
			w.Errorf("the restore of %q revived the compromised value of %s", scope, p)
		}
		isOwed := err == nil && scope.has(p) && saved[p] != ""
		if isOwed && (value != saved[p]) != skipped[p.String()] {
			w.Errorf("%s is %q after the restore of %q, which says %v", p, value, saved[p], out)
		}
	}
}
