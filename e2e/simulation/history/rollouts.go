package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/turn"
)

const shopConfig = "secret/data/" + shopSecrets + "config"

// program subscribes to the shop's variables, and restarts with changes when it has its turn.
type program struct {
	w    *world
	name string
	// setting is the value of SETTING that it runs with.
	setting string

	running, offered map[string]uint32
	offeredSetting   string
	report           conclavev1.ProgramReport
}

func (p *program) run(ctx context.Context, c *client.Client) {
	instance := c.NewInstance(p.name, p.name)
	subscription := c.Subscribe(instance.Context(ctx))
	defer subscription.Close()
	subscription.Want(client.Wanted{Path: shopConfig, APIPath: true})
	if p.offered == nil {
		p.running, p.offered, p.report.Takes, p.report.Command = map[string]uint32{}, map[string]uint32{}, turn.Restart, "shop"
	}
	for again := time.After(time.Minute); ; {
		select {
		case <-ctx.Done():
			return
		case updates := <-subscription.Updates():
			p.receive(updates)
		case <-subscription.RolloutChanged():
		case <-again:
		}
		again = time.After(time.Minute)
		if notice := subscription.Rollout(); notice != nil && p.advance(ctx, instance, notice) != nil {
			again = time.After(2 * time.Second)
		}
	}
}

func (p *program) receive(updates []client.Update) {
	for _, u := range updates {
		if u.Secret == nil {
			continue
		}
		p.offered[u.ReadPath] = u.Secret.Version
		if p.running[u.ReadPath] == 0 {
			p.running[u.ReadPath] = u.Secret.Version
		}
		if u.ReadPath == shopConfig {
			p.offeredSetting = u.Secret.Field("SETTING")
		}
	}
}

func (p *program) advance(ctx context.Context, instance *client.Instance, notice *conclavev1.RolloutNotice) error {
	r := &p.report
	r.Changes = nil
	for _, path := range slices.Sorted(maps.Keys(p.offered)) {
		if p.offered[path] != p.running[path] {
			r.Changes = append(r.Changes, &conclavev1.ProgramChange{Path: path, Version: p.offered[path]})
		}
	}
	switch isGranted := notice.Granted == r.Attempt; {
	case len(r.Changes) == 0:
	case r.State == "":
		r.State, r.Attempt = turn.Waiting, r.Attempt+1
	case isGranted && (notice.Begun || notice.Urgent):
		r.State = turn.Updating
		_ = p.send(ctx, instance) // it has its turn either way
		p.restart()
	case isGranted:
		r.State = turn.Ready
	}
	return p.send(ctx, instance)
}

func (p *program) restart() {
	r := &p.report
	p.w.note(progress, "%s restarts in its turn", p.name)
	time.Sleep(2 * time.Second)
	p.running = maps.Clone(p.offered)
	p.setting = p.offeredSetting
	r.State, r.Changes, r.Outcome = "", nil, &conclavev1.ProgramOutcome{Result: turn.Passed, Attempt: r.Attempt, Changes: r.Changes}
	p.w.count("work", "turn")
}

func (p *program) send(ctx context.Context, instance *client.Instance) error {
	uses := map[string]client.Use{}
	for path, version := range p.running {
		uses[path] = client.Use{Version: version}
	}
	return instance.Report(ctx, client.Report{Uses: uses, Program: &p.report})
}

// rollOut changes a variable, which each program must get.
func (w *world) rollOut() (afterward func()) {
	if len(w.shop.programs) == 0 {
		return nil
	}
	value := w.newValue()
	w.setVariable("SETTING", value)
	return func() {
		w.insist("see the rollout complete", func() error {
			for _, p := range w.shop.programs {
				if p.setting != value {
					return errors.New(p.name + " has an earlier setting")
				}
			}
			return nil
		})
		w.count("work", "rollout")
	}
}
