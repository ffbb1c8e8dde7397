package mysql

import (
	"context"
	"crypto/rand"
)

func (s *server) Markers(ctx context.Context, prefix string) ([]string, error) {
	all, err := column(ctx, s.db, "SELECT DISTINCT user FROM mysql.user WHERE LEFT(user, ?) = ?", len(prefix), prefix)
	return all, explain(err, "")
}

// Mark gives the account a password that nobody knows, because servers may refuse one without.
func (s *server) Mark(ctx context.Context, name string) error {
	_, err := s.db.ExecContext(ctx, "CREATE USER IF NOT EXISTS "+quote(name)+"@'localhost' IDENTIFIED BY "+quote("a-1"+rand.Text())+" ACCOUNT LOCK")
	return explain(err, "")
}
