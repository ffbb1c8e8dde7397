package core

import (
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/tidy"
	"github.com/conclave-secrets/conclave/engine"
)

// builtInMounts are core's own, by path. They are in every namespace; the cluster as a whole is
// operated from the root namespace alone.
func (c *Core) builtInMounts() map[string]*mount.Mount {
	all := map[string]*mount.Mount{}
	add := func(path string, e *engine.Engine) {
		if first := all[path]; first != nil { // several domains share the mount
			first.Engine.Routes = append(first.Engine.Routes, e.Routes...)
			return
		}
		m := &mount.Mount{Engine: e, Prefix: "core/", BuiltIn: true}
		if strings.HasPrefix(path, mount.Auth) {
			m.Accessor = "auth_" + mount.DescribeBuiltIn(path, m).Accessor
		}
		all[path] = m
	}
	add("sys", &engine.Engine{Type: "sys", Summary: "manages a namespace", Routes: c.sysRoutes()})
	for _, d := range c.domains {
		for path, e := range d.Mounts {
			add(path, e)
		}
	}
	return all
}

// sysRoutes answer below "sys/". Their records lie below "core/", and they alone change the open
// area.
func (c *Core) sysRoutes() []engine.Route {
	var routes []engine.Route
	for _, d := range c.domains {
		routes = append(routes, d.Sys...)
	}
	return routes
}

// Kinds are the declarations of all domains.
func (c *Core) Kinds() (all engine.Kinds) {
	for _, d := range c.domains {
		all = append(all, d.Records...)
	}
	return all
}

// Jobs are the leader's.
func (c *Core) Jobs() []cluster.Job {
	jobs := tidy.Jobs(c.host, c.cfg.Full, c.domains)
	for _, d := range c.domains {
		for _, job := range d.Jobs {
			jobs = append(jobs, hold.Pausing(c.host, job))
		}
		jobs = append(jobs, d.JobsWhileHeld...)
	}
	for i, job := range jobs {
		jobs[i].Run = func(ctx context.Context, term uint64) error { return job.Run(c.cfg.Network.Context(ctx), term) }
	}
	return c.Replication.Pausing(jobs)
}

// Collect implements prometheus.Collector.
func (c *Core) Collect(out chan<- prometheus.Metric) {
	for _, d := range c.domains {
		if d.Metrics != nil {
			d.Metrics.Collect(out)
		}
	}
}

// Describe implements prometheus.Collector.
func (c *Core) Describe(out chan<- *prometheus.Desc) {
	for _, d := range c.domains {
		if d.Metrics != nil {
			d.Metrics.Describe(out)
		}
	}
}
