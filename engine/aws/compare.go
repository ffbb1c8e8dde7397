package aws

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// compare tells how AWS differs from a state that was set back.
func (b *backend) compare(call *engine.Call, leased map[string]bool) (func(context.Context) ([]string, error), error) {
	clients, config, err := b.connect(call)
	if err != nil {
		return func(context.Context) ([]string, error) { return []string{fault.From(err).Msg}, nil }, nil
	}
	var stored []*keys
	for path := range engine.NamesBelow(rootPath, staticPrefix)(call.Tx, "") {
		k, err := loadKeys(call.Tx, path)
		if err != nil {
			return nil, err
		}
		stored = append(stored, k)
	}
	return func(ctx context.Context) (lines []string, _ error) {
		ctx, cancel := context.WithTimeout(ctx, keyPatience)
		defer cancel()
		for _, k := range stored {
			if k.Current == nil {
				continue
			}
			if _, err := withKey(clients, k.Current).STS.Caller(ctx); err != nil {
				lines = append(lines, fmt.Sprintf("the access key of %s cannot be used: %s", k.path, fault.From(err).Msg))
			}
		}
		return append(lines, compareUsers(ctx, clients, namePrefix(config.UsernameTemplate), leased, stored)...), nil
	}, nil
}

func compareUsers(ctx context.Context, c *awsaccount.Clients, prefix string, leased map[string]bool, stored []*keys) (lines []string) {
	if len(prefix) < 2 {
		return []string{"IAM users without a lease cannot be recognized, because username_template has no fixed prefix"}
	}
	users, err := c.IAM.List(ctx, "ListUsers", "UserName")
	if err != nil {
		return []string{"IAM users without a lease cannot be listed: " + fault.From(err).Msg}
	}
	self, _ := c.STS.Caller(ctx) // without it, the engine's own user is listed too
	for _, user := range users {
		manages := func(k *keys) bool { return strings.EqualFold(k.Role.GetUsername(), user) }
		if strings.HasPrefix(user, prefix) && !leased[user] && user != self.Name() && !slices.ContainsFunc(stored, manages) {
			lines = append(lines, fmt.Sprintf("AWS has the IAM user %s, which no lease of this mount covers", user))
		}
	}
	for subject := range leased {
		if iamName.MatchString(subject) && !slices.Contains(users, subject) {
			lines = append(lines, fmt.Sprintf("AWS has no IAM user %s, and a lease covers it", subject))
		}
	}
	slices.Sort(lines)
	return lines
}

// namePrefix returns what all generated names begin with.
func namePrefix(template string) string {
	prefix, _ := newName(template, "a", "a", time.Unix(0, 0))
	for range 8 {
		other, _ := newName(template, "b", "b", time.Unix(1<<32, 0))
		for !strings.HasPrefix(other, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}
