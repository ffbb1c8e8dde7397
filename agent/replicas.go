package agent

import (
	"context"
	"net"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/reference"
)

// replicaTime bounds the wait for replicas, during which the agent handles no other event.
const replicaTime = 10 * time.Second

// awaitReplicas keeps a program from getting a database account that its replica does not have yet.
// If that takes too long, the program gets the account anyway.
func (a *agent) awaitReplicas(r *rendering) {
	if a.AwaitLogin == nil {
		return
	}
	ctx, cancel := context.WithTimeout(a.set.ctx, replicaTime)
	defer cancel()
	for q, input := range r.inputs {
		if !isRole(q, reference.Database) || input == nil {
			continue
		}
		fields := input.content.fields
		if a.current != nil && a.current.inputs[q] != nil && a.current.inputs[q].content.fields["username"] == fields["username"] {
			continue
		}
		for name, value := range r.files {
			if fields["username"] == "" || !strings.Contains(value, fields["username"]) {
				continue
			}
			if err := a.AwaitLogin(ctx, value, net.JoinHostPort(fields["host"], fields["port"])); err != nil {
				a.Log("the new account does not work in %s yet: %v", name, err)
			}
		}
	}
}
