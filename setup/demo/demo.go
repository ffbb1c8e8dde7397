// Package demo fills a development cluster with a small example company. It uses only the public
// API, and all its secret values are random.
package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

const (
	day    = 24 * time.Hour
	domain = "example.internal"
)

type fields = map[string]any

// Fill creates the example company in a new cluster. The config must be that of an operator.
func Fill(ctx context.Context, config client.Config) error {
	operator, err := client.New(config)
	if err != nil {
		return err
	}
	defer func() { _ = operator.Close() }()
	c := &company{ctx: ctx, config: config, operator: operator, people: map[string]person{}}
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"teams", c.addTeams},
		{"services", c.addServices},
		{"rotation policies", c.addRotation},
		{"certificates", c.addCertificates},
		{"encryption keys", c.addKeys},
		{"findings", c.addFindings},
		{"drill", c.runDrill},
		{"approval requests", c.addApprovals},
		{"audit trail", c.addAuditTrail},
	} {
		if step.run(); c.err != nil {
			return fmt.Errorf("cannot create the %s: %w", step.name, c.err)
		}
	}
	return nil
}

// company keeps the first error, after which it sends no more requests.
type company struct {
	ctx      context.Context
	config   client.Config
	operator *client.Client
	people   map[string]person
	err      error
}

func (c *company) do(request func() error) {
	if c.err == nil {
		c.err = request()
	}
}

func (c *company) call(caller *client.Client, verb, path string, in any) (out fields) {
	c.do(func() error {
		response, err := caller.Call(c.ctx, verb, path, in)
		if err != nil {
			return fmt.Errorf("%s %s: %w", verb, path, err)
		}
		if len(response) == 0 {
			return nil
		}
		return json.Unmarshal(response, &out)
	})
	return out
}

func (c *company) read(path string) fields { return c.call(c.operator, "read", path, nil) }

func (c *company) write(path string, in fields) fields { return c.call(c.operator, "write", path, in) }

// loggedIn runs work with a client that has only the token of a login.
func (c *company) loggedIn(path string, credential fields, work func(*client.Client)) {
	c.do(func() error {
		config := c.config
		config.Certificate, config.Key = nil, nil
		caller, err := client.New(config)
		if err != nil {
			return err
		}
		defer func() { _ = caller.Close() }()
		if err := caller.Login(c.ctx, path, credential); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		work(caller)
		return c.err
	})
}
