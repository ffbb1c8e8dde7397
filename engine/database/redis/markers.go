package redis

import (
	"context"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

func (s *server) Markers(ctx context.Context, prefix string) ([]string, error) {
	all, err := s.Accounts(ctx)
	return slices.DeleteFunc(all, func(name string) bool { return !strings.HasPrefix(name, prefix) }), err
}

func (s *server) Mark(ctx context.Context, name string) error {
	_, err := s.each(ctx, nil, func(ctx context.Context, c *redis.Client) error {
		if err := c.Do(ctx, "ACL", "SETUSER", name, "reset").Err(); err != nil {
			return err
		}
		return save(ctx, c)
	})
	return err
}
