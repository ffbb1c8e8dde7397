package kv

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// environment writes version n at second n, as the writer "n".
type environment struct {
	*testing.T
	tx      engine.Tx
	ahead   time.Duration
	written []map[string]string
}

func newEnvironment(t *testing.T) *environment {
	return &environment{T: t, tx: new(enginetest.State).Begin(), written: []map[string]string{{}}}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (e *environment) call() *engine.Call {
	n := len(e.written) - 1
	return &engine.Call{Path: "x", Caller: fmt.Sprint(n), Now: time.Unix(int64(n), 0).Add(e.ahead), Tx: e.tx}
}

// set removes the variables whose value is empty.
func (e *environment) set(pairs ...string) {
	values := maps.Clone(e.written[len(e.written)-1])
	for pair := range slices.Chunk(pairs, 2) {
		if values[pair[0]] = pair[1]; pair[1] == "" {
			delete(values, pair[0])
		}
	}
	e.written = append(e.written, values)
	meta := &conclavev1.Metadata{Class: conclavev1.Class_CLASS_VARIABLES.Enum()}
	must(put(e.Context(), e.call(), &conclavev1.PutRequest{Value: valueIn(true, must(json.Marshal(values))), Metadata: meta}))
}

func (e *environment) release(times int) {
	for range times {
		e.set("RELEASE", fmt.Sprint("r", len(e.written)))
	}
}

// storeAsFormat4 rewrites the secret without a change log and extra versions.
func (e *environment) storeAsFormat4() {
	s := must(begin(e.call()))
	for len(s.versions) > defaultKept {
		s.drop(0)
		s.versions = s.versions[1:]
	}
	s.changes = nil
	s.save()
}

func (e *environment) destroy(n uint32) {
	must(destroy(e.Context(), e.call(), &conclavev1.VersionsRequest{Versions: []uint32{n}}))
}

// extra returns the versions before the newest ten, and checks that no other has a record.
func (e *environment) extra() (numbers []uint32) {
	e.Helper()
	record, _, _ := e.tx.Get("x")
	parts := must(partsOf("x", record))
	for n := range uint32(len(e.written)) {
		if _, stored, _ := e.tx.Get(versionPath("x", n)); stored != slices.Contains(parts, versionPath("x", n)) {
			e.Errorf("version %d has a record: %t; a restore takes %q", n, stored, parts)
		}
	}
	for _, v := range must(readMetadata(e.Context(), e.call(), nil)).Versions {
		numbers = append(numbers, v.Version)
	}
	return numbers[:max(len(numbers)-defaultKept, 0)]
}

func (e *environment) expect(want string, got ...any) {
	e.Helper()
	if text := strings.TrimSpace(fmt.Sprintln(got...)); text != want {
		e.Errorf("got %s, want %s", text, want)
	}
}

// checkHistory compares the history of a variable with all writes.
func (e *environment) checkHistory(name string, atLeast int) {
	e.Helper()
	var changes []uint32
	for n := len(e.written) - 1; n > 0; n-- {
		if e.written[n][name] != e.written[n-1][name] {
			changes = append(changes, uint32(n))
		}
	}
	h := must(variableHistory(e.call(), name))
	if n := len(h.Versions); n < min(atLeast, len(changes)) || n > len(changes) || n < len(changes) && h.Incomplete == nil {
		e.Fatalf("%s changed in %v, and has the history %v", name, changes, h)
	}
	for i, v := range h.Versions {
		var values map[string]string
		if v.ValueVersion != nil {
			must(0, json.Unmarshal(must(versionValue(e.call(), *v.ValueVersion)).GetObject(), &values))
		}
		if v.Version != changes[i] || v.CreatedBy != fmt.Sprint(changes[i]) || (i < atLeast || values != nil) && values[name] != e.written[v.Version][name] {
			e.Fatalf("%s changed in %v, and change %d is %v", name, changes, i, v)
		}
	}
}

func TestHistoryNamesARestoredValue(t *testing.T) {
	e := newEnvironment(t)
	notes := func() (all []any) {
		for _, v := range must(variableHistory(e.call(), "KEY")).Versions {
			all = append(all, v.Notes)
		}
		return all
	}
	for _, value := range []string{"a", "b", "a", "", "b"} {
		e.set("KEY", value, "PORT", "1")
	}
	e.expect("[restored the value of version 2] [] [restored the value of version 1] [] []", notes()...)
	e.destroy(2)
	e.expect("[] [] [restored the value of version 1] [] []", notes()...)
}

func TestVariableHistoryModel(t *testing.T) {
	t.Parallel()
	e, random := newEnvironment(t), rand.New(rand.NewPCG(uint64(testsize.Seed(t)), 0))
	name := func() string { return fmt.Sprint("KEY_", min(int(random.ExpFloat64()*1.5), 7)) }
	value := func() string { return strings.Repeat("v", random.IntN(8)) }
	for i := range testsize.Rounds(5000, 300) {
		e.set(name(), value(), name(), value())
		if i < 8 {
			e.storeAsFormat4()
		}
		e.checkHistory(fmt.Sprint("KEY_", i%8), keptChanges)
	}
	if n := len(e.extra()); n == 0 || n > 8*keptChanges {
		t.Errorf("%d extra versions", n)
	}
}

func TestVariableRetention(t *testing.T) {
	t.Parallel()
	limit := func(m *conclavev1.Metadata) func(*environment) {
		return func(e *environment) {
			must(writeMetadata(e.Context(), e.call(), &conclavev1.WriteMetadataRequest{Metadata: m}))
			e.expect("[]", e.extra())
		}
	}
	for name, run := range map[string]func(*environment){
		"max_versions":         limit(&conclavev1.Metadata{MaxVersions: new(uint32(10))}),
		"delete_version_after": limit(&conclavev1.Metadata{DeleteVersionAfterSeconds: new(uint64(60))}),
		"another class":        limit(&conclavev1.Metadata{Class: conclavev1.Class_CLASS_UNSPECIFIED.Enum()}),
		"one version in the mount": func(e *environment) {
			must(writeConfig(e.Context(), e.call(), &conclavev1.KvConfig{MaxVersions: 1}))
			e.release(2)
			e.expect("[]", e.extra())
			e.checkHistory("KEY", 1)
		},
		"gaps": func(e *environment) {
			_, err := versionValue(e.call(), 3)
			e.expect("[1 5] true 24", e.extra(), strings.Contains(fmt.Sprint(err), "are 1 and 5"), must(previous(e.call())))
			for _, v := range must(withStages(open(e.call()))).record.Versions {
				e.expect(fmt.Sprint(v.Number), v.Created.Seconds)
			}
		},
		"removed": func(e *environment) {
			e.set("KEY", "")
			e.release(12)
			e.checkHistory("KEY", 3)
			e.ahead = keptAfterRemoval
			e.release(1)
			e.expect("[1] 2", e.extra(), len(must(variableOrigins(e.call()))))
		},
		"added again": func(e *environment) {
			e.set("NEW", "first")
			e.set("NEW", "")
			e.ahead = keptAfterRemoval
			e.release(12)
			e.set("NEW", "second")
			e.checkHistory("NEW", 1)
		},
		"destroyed": func(e *environment) {
			e.destroy(5)
			e.destroy(20)
			e.release(12)
			e.checkHistory("KEY", 2)
			limit(&conclavev1.Metadata{MaxVersions: new(uint32(10))})(e)
			stored := must(open(e.call()))
			e.expect("true", must(stored.destroyed(&stored.secret, 20)))
		},
		"original age": func(e *environment) {
			e.set("KEY", "third")
			e.release(maxFormer + 1)
			for _, value := range []string{"second", fmt.Sprintf("postgres://app:%s@db", "second")} {
				e.set("KEY", value)
				o := must(variableOrigins(e.call()))["KEY"]
				e.expect("5 5 5 5", o.FirstVersion, o.FirstWritten.Unix(), o.Writers[0].Name, must(describeVariables(e.call()))[0].Changed.Seconds)
			}
		},
		"too many versions": func(e *environment) {
			for i := range 260 {
				e.set(fmt.Sprint("N", i%25), fmt.Sprint(i))
			}
			e.expect("200", len(e.extra()))
			e.checkHistory("KEY", 2)
			e.checkHistory("N3", 7)
		},
		"too many bytes": func(e *environment) {
			e.set("FILE", strings.Repeat("x", maxExtraBytes/8))
			for i := range 20 {
				e.set(fmt.Sprint("N", i%2), fmt.Sprint(i))
			}
			e.expect("7", len(slices.DeleteFunc(e.extra(), func(n uint32) bool { return n <= 25 })))
			e.checkHistory("KEY", 2)
			e.checkHistory("FILE", 1)
		},
		"too many names": func(e *environment) {
			for i := range 10 {
				e.set(strings.Repeat("N", maxLog/8), fmt.Sprint(i))
			}
			e.expect("true", len(must(open(e.call())).changes) <= maxLog)
			e.checkHistory("KEY", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEnvironment(t)
			e.set("KEY", "first", "TOKEN", "never changed")
			e.release(3)
			e.set("KEY", "second")
			e.release(20)
			run(e)
		})
	}
}

// Version 0.4.0 has pruned the version that set KEY.
func TestVariableHistoryOfFormat4(t *testing.T) {
	t.Parallel()
	e := newEnvironment(t)
	e.set("KEY", "first")
	e.release(15)
	e.storeAsFormat4()
	stored := must(open(e.call()))
	e.expect("[] [] []", e.extra(), stored.gaps, stored.changes)
	for _, releases := range []int{0, 15} {
		e.release(releases)
		o := must(variableOrigins(e.call()))["KEY"]
		e.expect("true 1 []", o.Uncertain, o.FirstWritten.Unix(), o.Writers)
	}
}
