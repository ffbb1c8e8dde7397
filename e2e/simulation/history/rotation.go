package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/rotator"
)

// G7: the issuer accepts the current or the pending value at all times.

const shopApp, workerApp, shopSecrets = "web/shop/prod", "web/rotator/prod", shopApp + "/"

// shop is a service with scheduled variables, a worker and programs.
type shop struct {
	issuers  []*issuer
	programs []*program
}

// issuer implements rotator.Rotator for a variable.
type issuer struct {
	w        *world
	variable string
	// keepsOne says that a new value replaces the old one.
	keepsOne bool

	valid   []string
	changes int
}

func (i *issuer) state() (valid []string, changes int) {
	return i.valid, i.changes
}

// change replaces the list of valid values, which is never modified.
func (i *issuer) change(ctx context.Context, to func(valid []string) []string) error {
	if err := i.w.outside.await(ctx); err != nil {
		return err
	}
	i.valid, i.changes = to(slices.Clone(i.valid)), i.changes+1
	i.w.note("G7", "the issuer of %s accepts %s", i.variable, fingerprints(i.valid...))
	time.Sleep(i.w.between(0, time.Second))
	return i.w.outside.respond()
}

func fingerprints(values ...string) (all []string) {
	for _, value := range values {
		all = append(all, fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(value))))
	}
	return all
}

func (i *issuer) Issue(ctx context.Context, r rotator.Request) (rotator.Credential, error) {
	return rotator.Credential{}, i.change(ctx, func(valid []string) []string {
		if i.keepsOne {
			valid = nil
		}
		return append(valid, r.Proposed.Value)
	})
}

func (i *issuer) Check(ctx context.Context, _ rotator.Request, c rotator.Credential) (bool, error) {
	err := i.w.outside.await(ctx)
	valid, _ := i.state()
	return slices.Contains(valid, c.Value), err
}

func (i *issuer) Revoke(ctx context.Context, _ rotator.Request, c rotator.Credential) error {
	return i.change(ctx, func(valid []string) []string {
		return slices.DeleteFunc(valid, func(value string) bool { return value == c.Value })
	})
}

func (i *issuer) script() string { return strings.ToLower(i.variable) }

func (w *world) openShop() {
	c, s := w.primary, &w.shop
	ofPrograms, ofWorker := c.enroll(shopApp), c.enroll(workerApp)
	c.write("sys/rotation/policies/shop", fields{"path": "secret/" + shopSecrets + "*", "max_age": "90d", "grace": "1m"})
	s.issuers = []*issuer{{w: w, variable: "PASSWORD", keepsOne: true}, {w: w, variable: "API_KEY"}}
	for _, i := range s.issuers {
		i.valid = []string{w.newValue()}
		w.setVariable(i.variable, i.valid[0])
		w.insist("schedule "+i.variable, func() error {
			_, err := c.anyNode().operator.App(shopApp).SaveSchedule(context.Background(), i.variable, &conclavev1.WriteScheduleRequest{
				Rotator: i.script(), Worker: "web/rotator", EverySeconds: 30 * 24 * 3600,
			})
			return err
		})
	}
	w.runServer(ofWorker, w.work)
	for n := range 3 {
		p := &program{w: w, name: fmt.Sprint("program-", n)}
		s.programs = append(s.programs, p)
		w.runServer(ofPrograms, p.run)
	}
}

// enroll creates an app, and returns the identity of one of its servers.
func (c *cluster) enroll(app string) (identity client.Config) {
	c.write("sys/apps/"+app, fields{"identity": "cert", "turns": true})
	c.w.insist("enroll a server of "+app, func() error {
		n := c.anyNode()
		text, err := n.operator.Call(context.Background(), "write", "sys/apps/"+app+"/credential", nil)
		if err != nil {
			return err
		}
		var issued struct{ Credential string }
		must(json.Unmarshal(text, &issued))
		enrolled, err := client.Enroll(context.Background(), issued.Credential, client.Config{Addresses: []string{n.address()}, Dial: c.w.office.Dial})
		identity = client.Config{Certificate: enrolled.Certificate, Key: enrolled.Key, RequestTimeout: time.Minute}
		return err
	})
	return identity
}

func (w *world) setVariable(name, value string) {
	w.primary.write("sys/variables/"+shopApp, fields{"set": []fields{{"name": name, "value": value}}})
}

// runServer runs a process until the work ends. It connects again when the primary
// or the addresses of its nodes have changed.
func (w *world) runServer(identity client.Config, run func(context.Context, *client.Client)) {
	w.repeat(time.Second, func() {
		nodes := w.primary.nodes()
		addresses := addressesOf(nodes)
		isCurrent := func() bool {
			return slices.Equal(nodes, w.primary.nodes()) && slices.Equal(addresses, addressesOf(nodes))
		}
		ctx, cancel := context.WithCancel(w.working)
		defer cancel()
		go func() {
			defer cancel()
			for sleep.For(ctx, 5*time.Second) && isCurrent() {
			}
		}()
		c := nodes[0].cluster.connect(w.office, identity, nodes...)
		defer func() { _ = c.Close() }()
		run(ctx, c)
	})
}

func (w *world) work(ctx context.Context, c *client.Client) {
	worker := rotator.Worker{Cluster: c, App: workerApp, Log: func(format string, args ...any) { w.note("G7", "worker: "+format, args...) }}
	scripts := map[string]rotator.Rotator{}
	for _, i := range w.shop.issuers {
		scripts[i.script()], worker.ScriptNames = i, append(worker.ScriptNames, i.script())
	}
	worker.Scripts = func(name string) (rotator.Rotator, error) { return scripts[name], nil }
	w.note("G7", "the worker has ended: %s", result(worker.Serve(ctx)))
}

func (w *world) rotate() {
	i := pick(w, w.shop.issuers)
	if w.beginRotation(i) == nil && w.chance(0.3) {
		time.Sleep(w.between(0, 3*time.Second))
		w.cancelRotation(i)
	}
}

func (w *world) beginRotation(i *issuer) error {
	_, err := w.anyNode().operator.App(shopApp).Rotate(context.Background(), i.variable, new(conclavev1.WriteScheduleRequest))
	w.note("G7", "rotate %s: %s", i.variable, result(err))
	if err == nil {
		w.count("work", "rotation")
	}
	return err
}

func (w *world) cancelRotation(i *issuer) {
	_, err := w.anyNode().operator.Rotation().Cancel(context.Background(), "secret/"+shopSecrets+i.variable, "a simulation")
	w.note("G7", "cancel the rotation of %s: %s", i.variable, result(err))
	if err == nil {
		w.count("work", "canceled rotation")
	}
}

// checkIssuer reads the pending value first, because it can become the current one meanwhile.
func (w *world) checkIssuer(i *issuer) {
	valid, before := i.state()
	kv, ctx := w.anyNode().operator.KV(""), context.Background()
	var stored []string
	if pending, err := kv.GetStage(ctx, shopSecrets+i.variable, client.Pending); err == nil {
		stored = append(stored, pending.Field("value"))
	} else if !errors.Is(err, client.ErrNotFound) {
		return
	}
	current, err := kv.Get(ctx, shopSecrets+i.variable)
	if _, after := i.state(); err != nil || after != before {
		return
	}
	stored = append(stored, current.Field("value"))
	if !i.keepsOne {
		stored = stored[len(stored)-1:] // nothing has to fail, so the current one must work
	}
	w.check("G7", slices.ContainsFunc(stored, func(value string) bool { return slices.Contains(valid, value) }),
		"the issuer of %s accepts %s, but the cluster has %s", i.variable, fingerprints(valid...), fingerprints(stored...))
}

// checkRotationsEnd requires that whatever the faults have left, another rotation succeeds.
func (w *world) checkRotationsEnd() {
	for _, i := range w.shop.issuers {
		before, _ := i.state()
		w.insist("replace "+i.variable, func() error {
			current, err := w.primary.anyNode().operator.KV("").Get(context.Background(), shopSecrets+i.variable)
			if err != nil || !slices.Contains(before, current.Field("value")) {
				return err
			}
			time.Sleep(10 * time.Second)
			status, err := w.primary.anyNode().operator.App(shopApp).Schedule(context.Background(), i.variable)
			if state := status.GetState(); err != nil || state.Step != "" {
				return cmp.Or(err, fmt.Errorf("it is at the step %q, and waits for %v: %s", state.GetStep(), state.GetWaitingFor(), state.GetFailure()))
			}
			return cmp.Or(w.beginRotation(i), errors.New("a rotation has begun"))
		})
	}
}
