package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// G1: a KV secret is a register whose writes are numbered. Its history is linearizable if and only
// if each version has one value, each value was written at most once and before it was seen, and no
// request sees a version below one that had been seen before it began. That can be checked as the
// responses arrive, however many writes have an unknown outcome.

var registerNames = []string{"register/x", "register/y", "register/z"}

type registers struct {
	byName map[string]*register
	// acknowledged is the time of the last successful write.
	acknowledged time.Time
}

type register struct {
	// newest is the highest version in any response, and witness describes that response.
	newest  uint32
	witness string
	values  map[uint32]string
	// versions has each value that was sent, with 0 until its version is known.
	versions map[string]uint32
}

func (all *registers) with(name string, use func(*register)) {
	if all.byName == nil {
		all.byName = map[string]*register{}
	}
	if all.byName[name] == nil {
		all.byName[name] = &register{values: map[uint32]string{}, versions: map[string]uint32{}}
	}
	use(all.byName[name])
}

func (all *registers) isServing() bool {
	return time.Since(all.acknowledged) <= 5*time.Second
}

// observation is a request about a register.
type observation struct {
	what  string
	began time.Time
	// least is the lowest version that it may see, because of the witness.
	least   uint32
	witness string
}

func (w *world) writeRegister(n *node, name string) {
	value := w.newValue()
	o := observation{what: fmt.Sprintf("write of %s to %s at %s", w.short(value), name, n), began: time.Now()}
	w.registers.with(name, func(r *register) { o.least, o.witness, r.versions[value] = r.newest+1, r.witness, 0 })
	version, err := n.operator.KV("").Put(context.Background(), name, client.Object(fields{"value": value}))
	if err != nil {
		w.note("G1", "%s since %s: %s", o.what, stamp(o.began), result(err))
		return
	}
	w.count("work", "write")
	w.registers.with(name, func(r *register) {
		w.registers.acknowledged = time.Now()
		w.observe(r, o, version.Number, value)
	})
}

func (w *world) readRegister(n *node, name string) {
	o := observation{what: fmt.Sprintf("read of %s at %s", name, n), began: time.Now()}
	w.registers.with(name, func(r *register) { o.least, o.witness = r.newest, r.witness })
	wasOutdated := n == n.cluster.outdated
	var version uint32
	var value string
	switch s, err := n.operator.KV("").Get(context.Background(), name); {
	case err == nil:
		version, value = s.Version, s.Field("value")
	case !errors.Is(err, client.ErrNotFound):
		w.note("G1", "%s since %s: %s", o.what, stamp(o.began), result(err))
		return
	}
	w.count("work", "read")
	w.check(outdated, !wasOutdated || n != n.cluster.outdated, "%s has served a read with the previous version", n)
	w.registers.with(name, func(r *register) { w.observe(r, o, version, value) })
}

func (w *world) observe(r *register, o observation, version uint32, value string) {
	response := fmt.Sprintf("%s since %s: version %d is %s", o.what, stamp(o.began), version, w.short(value))
	w.note("G1", "%s", response)
	w.check("G1", version >= o.least, "the %s began after the %s", o.what, o.witness)
	if version == 0 {
		return
	}
	known, wasSent := r.versions[value]
	switch other, ok := r.values[version]; {
	case !wasSent:
		w.violate("G1", "nobody has written %s", w.short(value))
	case known != 0 && known != version:
		w.violate("G1", "the write of %s took effect as versions %d and %d", w.short(value), known, version)
	case ok && other != value:
		w.violate("G1", "version %d is both %s and %s", version, w.short(other), w.short(value))
	}
	r.versions[value], r.values[version] = version, value
	if version > r.newest {
		r.newest, r.witness = version, response
	}
}
