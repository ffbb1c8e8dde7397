package postgresql

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// raced is the code with which the slower of two who create the same role at once fails.
const raced = "23505"

func (s *server) Markers(ctx context.Context, prefix string) ([]string, error) {
	rows, err := s.pool.Query(ctx, `SELECT rolname FROM pg_roles WHERE rolname >= $1::text::name AND rolname < ($1::text || '~')::name`, prefix)
	if err != nil {
		return nil, explain(err, "")
	}
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return names, explain(err, "")
}

func (s *server) Mark(ctx context.Context, name string) error {
	_, err := s.pool.Exec(ctx, "CREATE ROLE "+pgx.Identifier{name}.Sanitize()+" NOLOGIN")
	if code(err) == alreadyThere || code(err) == raced {
		return nil
	}
	return explain(err, "")
}
