package redis

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const noFile = "the server has no aclfile, so a restart loses all new users and passwords; set aclfile in redis.conf"

var errCluster = fault.New(fault.Invalid, "Redis: Redis Cluster is not supported, because only one of its nodes would get the accounts")

// commands are those that the driver sends. They change nothing with these arguments:
// a username cannot contain spaces, and no client has this ID.
var commands = [][]any{
	{"INFO", "replication"},
	{"PING"},
	{"ACL", "USERS"},
	{"ACL", "GETUSER", "no such user"},
	{"ACL", "DELUSER", "no such user"},
	{"ACL", "SETUSER", "no such user"},
	{"CLIENT", "LIST", "TYPE", "master"},
	{"CLIENT", "KILL", "ID", "9223372036854775807"},
	{"CLIENT", "SETNAME", "conclave"},
}

func (s *server) Check(ctx context.Context) (problems []string, err error) {
	if s.cluster {
		return nil, errCluster
	}
	l, err := s.ledger(ctx)
	if err != nil && !engine.IsRejected(err) {
		return nil, err
	}
	others, err := s.each(ctx, l.addresses(), func(ctx context.Context, c *redis.Client) error {
		found, err := check(ctx, c)
		for _, problem := range found {
			if address := c.Options().Addr; address != s.address {
				problem = fmt.Sprintf("replica %s: %s", address, problem)
			}
			problems = append(problems, problem)
		}
		if err == nil && !slices.Contains(problems, noPermission) && !slices.Contains(found, noPermission) {
			err = s.recordUsers(ctx, l, c)
		}
		return err
	})
	if engine.IsRejected(err) && len(problems) > 0 {
		err = nil
	}
	if failure := others.failure(); failure != "" {
		problems = append(problems, failure)
	}
	return problems, err
}

// Preview neither saves the ACL file nor records replicas.
func (s *server) Preview(ctx context.Context) (problems []string, notCovered string, err error) {
	if s.cluster {
		return nil, "", errCluster
	}
	return checkPermissions(ctx, s.client(s.address)), "replicas and the ACL file are not tested; run 'conclave database health' after the cut-over", nil
}

func checkPermissions(ctx context.Context, c *redis.Client) (problems []string) {
	for _, command := range commands {
		if denied(c.Do(ctx, command...).Err()) {
			return []string{noPermission}
		}
	}
	return nil
}

// check finds the problems of one server. Only ACL SAVE shows whether it can write an aclfile.
func check(ctx context.Context, c *redis.Client) (problems []string, err error) {
	problems = checkPermissions(ctx, c)
	switch err := c.Do(ctx, "ACL", "SAVE").Err(); {
	case lacksFile(err):
		problems = append(problems, noFile)
	case denied(err):
		problems = []string{noPermission}
	case engine.IsRejected(explain(err)):
		problems = append(problems, strings.TrimPrefix(explain(err).Error(), "Redis: "))
	case err != nil:
		return nil, err
	}
	return problems, nil
}
