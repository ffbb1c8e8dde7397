package access

import "testing"

// Only userpass had the name in its path, and every other method refused the field.
func TestUserNamesAreInThePath(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"ann": "auth/badge/login/ann", "": "auth/badge/login"} {
		fields := map[string]any{"username": name, "number": "7"}
		if got := loginPath("auth/badge", fields); got != want || len(fields) != 1 {
			t.Errorf("%q logs in at %s with %v", name, got, fields)
		}
	}
}
