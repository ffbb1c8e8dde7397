package account

import (
	"errors"
	"strconv"
	"testing"

	"github.com/conclave-secrets/conclave/internal/dbtest"
)

func TestAccountChangesItsPassword(t *testing.T) {
	for kind, db := range map[string]struct {
		start          func(testing.TB, ...dbtest.Option) *dbtest.Server
		create, socket string
	}{
		"postgresql": {dbtest.PostgreSQL, "CREATE ROLE shop LOGIN PASSWORD 'old'", ""},
		"mysql":      {dbtest.MariaDB, "CREATE USER shop IDENTIFIED BY 'old'", "/socket"},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s, ctx, next := db.start(t), t.Context(), NewPassword()
			s.Exec(db.create)
			a := Account{Kind: kind, Socket: s.Dir + db.socket, Port: strconv.Itoa(s.Port), User: s.User}
			if f, err := a.LogIn(ctx, s.Password); err != nil || !f.Administrative {
				t.Errorf("the administrator: %+v, %v", f, err)
			}
			a.User = "shop"
			if a.Change(ctx, "old", next+"''") == nil {
				t.Error("a password with quotes was set")
			}
			if err := a.Change(ctx, "old", next); err != nil {
				t.Fatal(err)
			}
			if f, err := a.LogIn(ctx, next); err != nil || f.Administrative {
				t.Errorf("the new password: %+v, %v", f, err)
			}
			if _, err := a.LogIn(ctx, "old"); !errors.Is(err, ErrRejected) {
				t.Errorf("the old password: %v", err)
			}
			s.Kill()
			if _, err := a.LogIn(ctx, "old"); err == nil || errors.Is(err, ErrRejected) {
				t.Errorf("an outage: %v", err)
			}
		})
	}
}
